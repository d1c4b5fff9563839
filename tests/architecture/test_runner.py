# SPDX-License-Identifier: Apache-2.0
"""The test runner and the CI scripts report every failure. Each test runs them on a tiny suite."""

import os
import shutil
import signal
import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT
from tests.runner.suites import SUITES
from tests.support.ports import free_port

RUNNER = """
import sys
from tests.runner.run import Job, Suite, run_suites
jobs = [Job(name, [name], coverage=name == "test_covered.py", alone="alone" in name) for name in sys.argv[1:]]
sys.exit(run_suites([Suite(jobs, parallel=2)]))
"""
CONFIG = """
[tool.pytest.ini_options]
addopts = "-ra -p tests.support.skips"
filterwarnings = ["error"]
[tool.coverage.run]
include = ["measured.py"]
"""
SKIPS = {
    "test_skips.py": """
import pytest
from tests.support.skips import not_applicable
@pytest.mark.skipif(True, reason="no tool")
def test_marked(): pass
def test_called(): pytest.skip("no tool")
def test_imported(): pytest.importorskip("no_such_module")
def test_old_version(): pytest.skip(not_applicable("this version lacks the feature"))
""",
    "test_module.py": """
import pytest
pytest.skip("no tool", allow_module_level=True)
""",
}


def start(directory, files, ci=""):
    (directory / "pyproject.toml").write_text(CONFIG)
    for name, text in files.items():
        (directory / name).write_text(text)
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "CI": ci}
    command = [sys.executable, "-c", RUNNER, *(name for name in files if name.startswith("test_"))]
    return subprocess.Popen(command, cwd=directory, env=environment, stdout=subprocess.PIPE, text=True)


def run(directory, files, ci=""):
    with start(directory, files, ci) as runner:
        lines = runner.stdout.read().splitlines()
    return runner.returncode, lines


def test_a_passing_run_ends_with_coverage_and_one_summary_line(tmp_path):
    code, lines = run(
        tmp_path,
        {
            "measured.py": "def used():\n    return 1\ndef unused():\n    return 2\n",
            "test_covered.py": "import measured\ndef test_one(): assert measured.used()",
            "test_other.py": "import pytest\ndef test_two(): pass\ndef test_three(): pytest.skip('no tool')",
        },
    )
    assert (code, lines[0], lines[-1]) == (0, "test_covered.py: started", "2 passed, 0 failed, 1 skipped")
    assert lines[-2].startswith("Line coverage: 75%")


def test_a_test_that_would_pass_the_second_time_fails_the_run(tmp_path):
    flaky = "import os\ndef test_flaky():\n    os.mkdir('ran') if not os.path.exists('ran') else 0\n"
    flaky += "    open('ran/' + str(os.getpid()), 'w').close()\n    assert len(os.listdir('ran')) > 1"
    code, lines = run(tmp_path, {"test_flaky.py": flaky, "test_good.py": "def test_good(): pass"})
    assert code == 1
    assert lines[-2].startswith(
        "FAILED test_flaky.py::test_flaky - test_flaky.py:5: AssertionError: assert 1 > 1"
    )
    assert lines[-1] == "1 passed, 1 failed, 0 skipped"
    assert len(list((tmp_path / "ran").iterdir())) == 1


LEAK = """
import gc, socket
def test_leak():
    gc.disable()
    cycle = [socket.socket()]
    cycle.append(cycle)
"""
TEARDOWN = """
import pytest
@pytest.fixture
def broken():
    yield
    raise RuntimeError
def test_teardown(broken): pass
"""


@pytest.mark.parametrize(
    ("text", "passed"),
    [
        pytest.param(LEAK, 1, id="socket leaked at the end"),
        pytest.param(TEARDOWN, 0, id="teardown error"),
        pytest.param("import os\ndef test_killed(): os.kill(os.getpid(), 9)", 0, id="killed"),
        pytest.param("import no_such_module", 0, id="import error"),
        pytest.param("", 0, id="no tests"),
    ],
)
def test_any_nonzero_pytest_exit_fails_the_run(tmp_path, text, passed):
    code, lines = run(tmp_path, {"test_covered.py": text})
    assert (code, lines[-1]) == (1, f"{passed} passed, 1 failed, 0 skipped")


def test_jobs_that_run_alone_start_one_by_one_after_the_others_have_finished(tmp_path):
    names = ["test_alone.py", "test_alone_too.py", "test_other.py", "test_another.py"]
    code, lines = run(tmp_path, dict.fromkeys(names, "def test_one(): pass"))
    assert code == 0
    events = [line.split()[:2] for line in lines if line.startswith("test_")]
    assert events[4:] == [[f"{name}:", event] for name in names[:2] for event in ("started", "finished")]


WAITS_IN_A_FIXTURE = """
import pytest, time
@pytest.fixture
def server():
    yield
    time.sleep(0.25)
def test_one(server): pass
def test_two(server): pass
"""
COMPUTES_IN_A_CHILD = """
import subprocess, sys
def test_one():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.4: pass"])
"""


def test_the_slowest_files_are_listed_with_the_time_of_their_fixtures_and_child_processes(tmp_path):
    _, lines = run(tmp_path, {"test_waits.py": WAITS_IN_A_FIXTURE, "test_computes.py": COMPUTES_IN_A_CHILD})
    rows = [line.split() for line in lines[lines.index("  wall s   CPU s  slowest files") + 1 : -1]]
    wall_s = {row[2]: float(row[0]) for row in rows}
    cpu_s = {row[2]: float(row[1]) for row in rows}
    assert wall_s["test_waits.py"] >= 0.5
    assert cpu_s["test_computes.py"] >= 0.4
    assert cpu_s["test_waits.py"] < wall_s["test_waits.py"]
    assert rows == sorted(rows, key=lambda row: float(row[0]), reverse=True)


def test_a_missing_tool_fails_in_ci(tmp_path):
    code, lines = run(tmp_path, SKIPS, ci="true")
    assert (code, lines[-1]) == (1, "0 passed, 4 failed, 1 skipped")
    assert any("Tests may not be skipped when CI=true: no tool" in line for line in lines)


def test_an_interrupted_run_fails_and_stops_its_tests(tmp_path):
    os.mkfifo(tmp_path / "pid")
    waiting = "import os, pathlib, time\ndef test_wait():\n"
    waiting += "    pathlib.Path('pid').write_text(str(os.getpid()))\n"
    waiting += "    for _ in range(3000): time.sleep(0.1)"
    with start(tmp_path, {"test_wait.py": waiting}) as runner:
        pid = int((tmp_path / "pid").read_text())
        runner.send_signal(signal.SIGTERM)
        runner.stdout.read()
    assert runner.returncode == 1
    with pytest.raises(ProcessLookupError):
        os.kill(pid, 0)


@pytest.mark.parametrize(
    "suites",
    [
        ["all"],
        ["default", "simulation-and-properties", "slow", "spire", "extended"],
        ["faults"],
        ["waiting-faults", "lab-faults", "site-faults", "vm-faults", "other-faults"],
    ],
    ids="+".join,
)
def test_every_test_file_belongs_to_exactly_one_job(suites):
    def covers(job, path):
        ignored = [word.removeprefix("--ignore=") for word in job.arguments if word.startswith("--ignore=")]
        return any(map(path.is_relative_to, job.arguments)) and not any(map(path.is_relative_to, ignored))

    for file in [*ROOT.glob("tests/**/test_*.py"), *ROOT.glob("cluster-agents/tests/**/test_*.py")]:
        path = file.relative_to(ROOT)
        has_own_target = path.is_relative_to("tests/architecture")
        jobs = [job.name for suite in [*suites, "upgrade"] for job in SUITES[suite].jobs if covers(job, path)]
        assert len(jobs) == (0 if has_own_target else 1), (path, jobs)


def test_suites_name_only_existing_paths():
    words = {word for suite in SUITES.values() for job in suite.jobs for word in job.arguments}
    paths = {word.partition("::")[0] for word in words if word.startswith("tests/")}
    assert [path for path in paths if not (ROOT / path).exists()] == []


def write_script(path, body):
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o755)


def run_ci(directory, *arguments, failing=""):
    """Run a copy of `.ci/run` whose commands do nothing. Return its result, and the tests that it started."""
    scripts, log = directory / ".ci", directory / "commands"
    scripts.mkdir(exist_ok=True)
    log.write_text("")
    shutil.copy(ROOT / ".ci" / "run", scripts)
    for name in ("setup", "test", "etcd-versions", "make"):
        body = f'echo "{name} $*" >>{log}; [ "$CI" = true ] && [ "$1" != "{failing}" ]'
        write_script(scripts / name, body)
    environment = {"PATH": f"{scripts}:{os.environ['PATH']}"}
    ran = subprocess.run(
        [scripts / "run", *arguments], env=environment, capture_output=True, text=True, check=False
    )
    return ran, [line for line in log.read_text().splitlines() if "setup" not in line]


@pytest.mark.parametrize(
    "failing",
    [
        "",
        "toolchains",
        "servers",
        "spire",
        "check",
        "test",
        "simulation-and-properties",
        "slow",
        "faults-and-kubernetes",
        "bystander",
        "demo",
        "test-upgrade",
    ],
)
def test_ci_fails_if_any_step_fails(tmp_path, failing):
    ran, _ = run_ci(tmp_path, "all", failing=failing)
    assert ran.returncode == (1 if failing else 0), ran.stderr
    assert ("CI: passed" in ran.stdout) == (not failing)


@pytest.mark.parametrize("scope", ["", "all"])
def test_ci_in_parts_runs_the_same_tests_and_claims_no_pass(tmp_path, scope):
    steps = run_ci(tmp_path, scope, "--list")[0].stdout.split()
    _, expected = run_ci(tmp_path, scope)
    assert len(expected) == len(steps) > 1
    for step, command in zip(steps, expected, strict=True):
        ran, commands = run_ci(tmp_path, scope, "--from", step, "--to", step)
        assert (ran.returncode, commands) == (0, [command])
        assert "passed" not in ran.stdout
        assert ran.stdout.endswith(f"not run: {' '.join(other for other in steps if other != step)}\n")


def test_ci_prints_the_command_that_resumes_at_the_failed_step(tmp_path):
    failed, before = run_ci(tmp_path, "all", failing="slow")
    resumed, after = run_ci(tmp_path, *failed.stderr.partition("To resume: .ci/run ")[2].split())
    assert before[:-1] + after == run_ci(tmp_path, "all")[1]
    assert "passed" not in resumed.stdout


def test_a_part_of_ci_runs_no_test_if_a_tool_cannot_be_installed(tmp_path):
    ran, commands = run_ci(tmp_path, "--from", "slow", failing="servers")
    assert (ran.returncode, commands) == (1, [])


@pytest.mark.parametrize(
    "arguments", ["--from typo", "--to typo", "--from spire", "--from", "--from slow --to test", "slow"]
)
def test_ci_rejects_a_wrong_selection_of_steps(tmp_path, arguments):
    ran, commands = run_ci(tmp_path, *arguments.split())
    assert (ran.returncode, commands) == (2, [])
    assert "usage: " in ran.stderr


@pytest.mark.parametrize(
    "group", ["toolchains", "peers", "xds-peer", "servers", "browser", "xds-clients", "spire", "traefik"]
)
@pytest.mark.parametrize(("ci", "code"), [("true", 1), ("", 0)])
def test_a_tool_that_cannot_be_installed_fails_setup_only_in_ci(tmp_path, group, ci, code):
    for name in (".ci", "bin", "tests/spire"):
        (tmp_path / name).mkdir(parents=True)
    # The copy sees no tools and no package manager.
    script = (ROOT / ".ci" / "setup").read_text().replace(":/usr/sbin:/sbin", "")
    (tmp_path / ".ci" / "setup").write_text(script)
    shutil.copy(ROOT / "tests" / "spire" / "go.mod", tmp_path / "tests" / "spire")
    for program in ("dirname", "uname", "awk", "bash"):
        (tmp_path / "bin" / program).symlink_to(shutil.which(program))
    environment = {"PATH": str(tmp_path / "bin"), "HOME": str(tmp_path), "CI": ci}
    command = ["bash", tmp_path / ".ci" / "setup", group]
    ran = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert ran.returncode == code, ran.stderr
    assert ran.stderr.startswith("setup: ")


def test_parallel_test_processes_never_get_the_same_port():
    port = free_port()
    code = f"from tests.support.ports import free_port; free_port(candidates=range({port}, {port + 1}))"
    other = subprocess.run(
        [sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert "no free port" in other.stderr
