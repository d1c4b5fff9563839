# SPDX-License-Identifier: Apache-2.0
"""Every old import path resolves with a warning, and the hook supports each kind of move."""

import dataclasses
import importlib
import inspect
import subprocess
import sys
from operator import attrgetter

import pytest

from gtm import compat
from gtm.compat import SUPPORTED
from gtm.compat.imports import _Proxy
from tests.architecture.tree import ROOT
from tests.upgrade.scripts.python_api import instance_attributes

ALIASES = compat.read_aliases()


def load(path):
    module, _, name = path.partition(":")
    found = importlib.import_module(module)
    return attrgetter(name)(found) if name else found


def test_every_old_path_resolves_with_a_warning():
    for old, new in ALIASES.items():
        if new.endswith(")"):
            function, _, keyword = new[:-1].partition("(")
            parameters = inspect.signature(load(function.removesuffix(".__init__"))).parameters
            assert keyword in parameters, new
            assert old[:-1].partition("(")[2] not in parameters, old
        elif "." in old.partition(":")[2]:
            owner, _, member = new.rpartition(".")
            assert hasattr(load(owner), member) or member in instance_attributes(load(owner)), new
            assert hasattr(load(owner), old.rpartition(".")[2])
        elif old in SUPPORTED:
            assert load(old) == load(new)
        else:
            check_row(old, new)


def test_the_supported_api_does_not_warn():
    paths = [
        "gtm.api.client:ApiClient",
        "gtm.dns.answer:answer",
        "gtm.dns.table:compile_table",
        "gtm.dns.zone:parse_zone",
        "gtm.federation.bundle:parse_bundle",
        "gtm.policy.load:load_documents",
        "gtm.routing.compute:compute_plan",
        "gtm.routing.envoy_lb:PriorityLevel",
        "gtm.routing.envoy_lb:priority_loads",
        "gtm.xds.snapshot:build_snapshot",
    ]
    for path in [*paths, *SUPPORTED]:
        module = path.partition(":")[0]
        if isinstance(sys.modules.get(module), _Proxy):
            del sys.modules[module]
        assert load(path)  # warnings are errors here


def check_row(old, new):
    current = load(new)  # warnings are errors here, so a target cannot be an alias itself
    if isinstance(sys.modules.get(old), _Proxy):
        del sys.modules[old]
    if ":" in old:
        expected = {old: current}
    else:
        expected = {
            f"{old}:{name}": value
            for name, value in vars(current).items()
            if getattr(value, "__module__", None) == new and f"{old}:{name}" not in ALIASES
        }
    with pytest.warns(DeprecationWarning, match="is deprecated; use"):
        found = {path: load(path) for path in [old, *expected]}
    assert all(current_class(found[path]) is value for path, value in expected.items())


def current_class(value):
    return vars(value).get("_current_class", value) if isinstance(value, type) else value


def test_importing_the_agent_installs_the_table_and_loads_nothing_else():
    code = "import gtm_agent, sys; print(*sorted(m for m in sys.modules if m.startswith(('gtm', 'tenac'))))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=ROOT, check=True)
    assert done.stdout.split() == [
        "gtm",
        "gtm.compat",
        "gtm.compat.deprecation",
        "gtm.compat.imports",
        "gtm.compat.keywords",
        "gtm.compat.members",
        "gtm_agent",
    ]


@pytest.mark.parametrize(("script", "reads_table"), [("gtm", False), ("gtm-agent", False), ("mine.py", True)])
def test_only_other_programs_read_the_table(tmp_path, script, reads_table):
    (tmp_path / script).write_text("import gtm, sys; print('gtm.compat.imports' in sys.modules)")
    done = subprocess.run([sys.executable, tmp_path / script], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == str(reads_table)


@pytest.mark.filterwarnings(
    "ignore:gtm.store.backoff:DeprecationWarning", "ignore:Backoff:DeprecationWarning"
)
def test_the_released_backoff_class_keeps_its_arguments_and_methods():
    backoff = load("gtm.store.backoff:Backoff")(first_s=1, cap_s=2)
    assert 0.5 <= backoff.next_s() <= 1 <= backoff.next_s() <= 2
    backoff.reset()
    assert backoff.next_s() <= 1


FILES = {
    "__init__.py": "",
    "merged.py": "a = 1\nb = 2",
    "other.py": "Renamed = 3",
    "typed.py": "class Table:\n def size(self): return 7\nhelper = 8",
    "renamed.py": """
import dataclasses, typing
@dataclasses.dataclass(frozen=True, slots=True)
class Route:
    weight: int
class Pair(typing.NamedTuple):
    weight: int
class Counter:
    def __init__(self): self.total = 0
    @classmethod
    def of(cls, weight): return weight
def double(weight): return 2 * weight
def scaled(weight, factor=2, *, offset, limit=99): return min(limit, weight * factor + offset)
async def wait(weight): return weight
""",
    "jobs.py": """
import abc
class Job(abc.ABC):
    max_attempts = 1
    @abc.abstractmethod
    def run(self, weight): return weight
    @property
    def label(self): return "job"
    @classmethod
    def default_weight(cls): return 1
    def scale(self, weight): return weight
    def start(self):
        weight = self.scale(weight=self.default_weight())
        return self.label, self.max_attempts, self.run(weight=weight)
class BuiltInJob(Job):
    def run(self, weight): return -weight
    def title(self): return "not an override"
""",
    "structs.py": "import msgspec\nclass Hop(msgspec.Struct, frozen=True):\n weight: int",
    "stays.py": "kept = 4",
    "table/__init__.py": "def __getattr__(n):\n if n == 'supported': return 5\n raise AttributeError(n)",
    "table/compile.py": "build = 6\nlookup = 'not the submodule'",
    "table/lookup.py": "",
    "gone/__pycache__/stale": "",
}
TABLE = {
    "sample.first": "sample.merged",
    "sample.second": "sample.merged",
    "sample.second:Old": "sample.other:Renamed",
    "sample.stays:Old": "sample.other:Renamed",
    "sample.dissolved:Old": "sample.other:Renamed",
    "sample.table": "sample.table.compile",
    "sample.types": "sample.typed",
    "sample.types:Table.count": "sample.typed:Table.size",
    "sample.renamed:Route.way": "sample.renamed:Route.weight",
    "sample.renamed:Counter.held": "sample.renamed:Counter.total",
    **{
        f"sample.renamed:{function}(way)": f"sample.renamed:{function}(weight)"
        for function in ("Route.__init__", "Pair.__new__", "Counter.of", "double", "scaled", "wait")
    },
    "sample.jobs:Job.go": "sample.jobs:Job.run",
    "sample.jobs:Job.run(way)": "sample.jobs:Job.run(weight)",
    "sample.jobs:Job.scale(way)": "sample.jobs:Job.scale(weight)",
    "sample.jobs:Job.title": "sample.jobs:Job.label",
    "sample.jobs:Job.usual": "sample.jobs:Job.default_weight",
    "sample.jobs:Job.TRIES": "sample.jobs:Job.max_attempts",
    "sample.structs:Leg": "sample.structs:Hop",
    "sample.structs:Hop.way": "sample.structs:Hop.weight",
    "sample.structs:Hop.__init__(way)": "sample.structs:Hop.__init__(weight)",
    "sample.gone": "sample.other",
    "sample.gone.child": "sample.merged",
}


@pytest.fixture
def sample(tmp_path, monkeypatch):
    for name, text in FILES.items():
        path = tmp_path / "sample" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    compat.install(TABLE, ["sample.types:Table"])
    finder = sys.meta_path[0]
    yield
    sys.meta_path.remove(finder)
    for name in [name for name in sys.modules if name.partition(".")[0] == "sample"]:
        del sys.modules[name]


@pytest.mark.parametrize(
    ("code", "value"),
    [
        ("from sample.first import a as x", 1),
        ("from sample import second; x = second.b", 2),
        ("from sample.second import Old as x", 3),
        ("from sample.second import *; x = b + Old", 5),
        ("from sample.stays import Old as x", 3),
        ("from sample.dissolved import Old as x", 3),
        ("from sample.typed import Table; x = Table().count()", 7),
        ("from sample.types import helper as x", 8),
        ("from sample.renamed import Route; x = Route(way=3).way", 3),
        ("from sample.renamed import Pair; x = Pair(way=3).weight", 3),
        ("from sample.renamed import Pair; x = Pair(1)._replace(way=3).weight", 3),
        ("from sample.renamed import Counter; c = Counter(); c.held += 2; x = c.total", 2),
        ("from sample.renamed import Counter; x = Counter.of(way=3)", 3),
        ("from sample.renamed import double; x = double(way=3) + double(weight=1) + double(1)", 10),
        ("from sample.structs import Leg; x = Leg(way=3).way + Leg(1).weight", 4),
        ("from sample.structs import Hop, Leg; x = Leg(way=3) == Hop(3) and isinstance(Hop(3), Leg)", True),
        ("from sample.structs import Leg\nclass Mine(Leg): cost: int\nx = Mine(way=3, cost=2).cost", 2),
        ("from sample.structs import Leg\nclass Mine(Leg): pass\nx = isinstance(Leg(1), Mine)", False),
        ("from sample.table import build as x", 6),
        ("import sample.gone.child; x = sample.gone.child.a + sample.gone.Renamed", 4),
        ("from sample import first, merged; first.a = 9; x = merged.a", 9),
    ],
)
def test_moves_merges_splits_and_renames_warn_at_the_caller(sample, code, value):
    names = {}
    with pytest.warns(DeprecationWarning, match="is deprecated; use") as caught:
        exec(compile(code, "caller.py", "exec"), names)
    assert names["x"] == value
    assert {warning.filename for warning in caught} == {"caller.py"}


async def test_old_keywords_work_in_replace_and_in_coroutines(sample):
    from sample.renamed import Route, wait

    with pytest.warns(DeprecationWarning, match="use weight="):
        assert dataclasses.replace(Route(1), way=await wait(way=2)) == Route(2)
    assert inspect.iscoroutinefunction(wait)


def test_a_function_with_old_keywords_keeps_its_defaults_and_errors(sample):
    from sample.renamed import scaled

    assert (scaled(3, offset=1), scaled(3, 4, offset=0, limit=10)) == (7, 10)
    with pytest.warns(DeprecationWarning, match="use weight="):
        assert scaled(way=3, offset=1) == 7
    with pytest.raises(TypeError, match=r"missing 1 required .* 'weight'"):
        scaled(offset=1)
    with pytest.raises(TypeError, match=r"missing 1 required .* 'offset'"):
        scaled(3)
    with pytest.raises(TypeError, match="unexpected keyword argument 'size'"):
        scaled(3, offset=1, size=2)


OLD_JOB = "class Old(Job):\n def go(self, way): return super().go(way=way) + 10\n"


@pytest.mark.parametrize(
    ("code", "result"),
    [
        ("class Mine(Old): pass", ("job", 1, 11)),
        ("class Mine(Old):\n def go(self, way): return Old.go(self, way) * 2", ("job", 1, 22)),
        ("class Mine(Old):\n def go(self, way): return Job.go(self, way) * 2", ("job", 1, 2)),
        ("class Mine(Old):\n def run(self, weight): return super().run(weight) * 2", ("job", 1, 22)),
        ("class Mine(Old):\n def scale(self, way): return super().scale(way=way) * 5", ("job", 1, 15)),
        ("class Mine(Old):\n @property\n def title(self): return super().title + '!'", ("job!", 1, 11)),
        ("class Mine(Old):\n @classmethod\n def usual(cls): return super().usual() + 1", ("job", 1, 12)),
        ("class Mine(Old): TRIES = 3", ("job", 3, 11)),
        ("class Mixin:\n def go(self, way): return 7\nclass Mine(Mixin, Job): pass", ("job", 1, 7)),
        ("class Mixin:\n def go(self, way): return 7\nclass Mine(BuiltInJob, Mixin): pass", ("job", 1, -1)),
        ("class Mine(BuiltInJob):\n def go(self, way): return super().go(way) * 2", ("job", 1, -2)),
        (
            "class Mine(Job):\n def go(s): return super().go(2)\n def run(s, weight): return s.go()",
            ("job", 1, 2),
        ),
    ],
)
def test_an_override_under_a_released_name_is_called(sample, code, result):
    names = {"__name__": "caller"}
    source = f"from sample.jobs import *\n{OLD_JOB}{code}\nx = Mine().start()"
    with pytest.warns(DeprecationWarning, match="is deprecated; use") as caught:
        exec(compile(source, "caller.py", "exec"), names)
    assert names["x"] == result
    assert {warning.filename for warning in caught} == {"caller.py"}


def test_subclasses_with_current_names_and_the_packages_own_are_unchanged(sample):
    from sample.jobs import BuiltInJob, Job

    class Mine(Job):
        def run(self, weight):
            return weight + 1

    assert Mine().start() == ("job", 1, 2)
    later = type("Later", (BuiltInJob,), {"__module__": "sample.later", "go": "not an override"})
    assert later().start() == ("job", 1, -1)


def test_current_paths_do_not_warn_and_unknown_ones_fail(sample):
    from sample.stays import kept
    from sample.table import lookup, supported
    from sample.types import Table

    assert Table().size() == 7
    assert (kept, supported, lookup.__name__) == (4, 5, "sample.table.lookup")
    with pytest.raises(ImportError):
        exec("from sample.table import missing")
    with pytest.raises(ModuleNotFoundError):
        load("sample.missing")
