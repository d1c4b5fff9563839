# SPDX-License-Identifier: Apache-2.0
"""Runs nginx, Express, Tomcat and gunicorn on loopback, each with one handler for each page.

A handler responds with `page|host|role`, as its server has read them. The page is empty for any other path.
"""

import os
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.ports import free_port

PAGES = ("/admin", "/admin/users", "/admin/help", "/login", "/public/a", "/v/1/keys", "/a/b.css", "/@me/keys")
SERVERS = ("nginx", "express", "tomcat", "wsgi")
_ROOT = Path(__file__).parents[3]
_PROGRAMS = _ROOT / "tests/applications/programs"
_NODE_MODULES = _ROOT / ".cache/express/node_modules"
_TOMCAT = Path("/usr/share/java/tomcat10-embed-core.jar")
ARE_INSTALLED = (
    all(map(shutil.which, ("nginx", "node", "javac", "gunicorn")))
    and _NODE_MODULES.exists()
    and _TOMCAT.exists()
)


def _nginx_config(port):
    handlers = [f'location = {page} {{ return 200 "{page}|$host|$http_x_role"; }}' for page in PAGES]
    return f"""daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
http {{ access_log off; server {{ listen 127.0.0.1:{port}; {" ".join(handlers)}
location / {{ return 200 "|$host|$http_x_role"; }} }} }}"""


@contextmanager
def running_web_servers(directory):
    """Yield each server's port. The servers may not listen yet."""
    ports = {name: free_port("127.0.0.1") for name in SERVERS}
    (directory / "nginx.conf").write_text(_nginx_config(ports["nginx"]))
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", _TOMCAT]
    commands = {
        "nginx": ["nginx", "-e", "stderr", "-p", directory, "-c", "nginx.conf"],
        "express": ["node", _PROGRAMS / "express/pages.js", ports["express"], *PAGES],
        "tomcat": [*java, _PROGRAMS / "TomcatPages.java", ports["tomcat"], *PAGES],
        "wsgi": ["gunicorn", "--pythonpath", _PROGRAMS, "--bind", f"127.0.0.1:{ports['wsgi']}", "wsgi_pages"],
    }
    environment = {**os.environ, "NODE_PATH": str(_NODE_MODULES), "PAGES": " ".join(PAGES)}
    with ExitStack() as stack:
        for command in commands.values():
            process = subprocess.Popen(list(map(str, command)), cwd=directory, env=environment)
            stack.enter_context(process)
            stack.callback(process.terminate)
        yield ports
