# SPDX-License-Identifier: Apache-2.0
"""Two nginx sites with a private CA, both address families, an API with a token, and a rate limit."""

import json
from contextlib import asynccontextmanager

from tests.support.checked_servers import Ca
from tests.support.drill_sites import HOST, SITES, ZONE, resolver
from tests.support.peer_nodes import peer_nodes, write_on_both

APEX, API = "shop.test", "api.shop.test"
TOKEN = "hunter2"
IPV6 = {"eu": "2001:db8::11", "us": "2001:db8::12"}
_NGINX = """\
daemon off; master_process off; pid nginx.pid; error_log stderr notice;
events {}
http {
  log_format plain '$server_addr $host $uri $status $http_authorization';
  access_log access.log plain;
  limit_req_zone $binary_remote_addr zone=clients:1m rate=%dr/s;
  limit_req_status 429;
  limit_req zone=clients burst=%d nodelay;
  gzip on; gzip_min_length 1; gzip_types *;
%s}
"""
# `return` runs before the rate limit, so the pages are files.
_SERVER = """\
  server {
    listen %(ipv4)s:443 ssl; listen [%(ipv6)s]:443 ssl; server_name %(host)s;
    ssl_certificate %(certificate)s; ssl_certificate_key %(certificate)s;
    root %(root)s;
    location = /healthz { return 200; }
    location = /away { return 302 https://www.shop.test/cart; }
    location = /orders { if ($http_authorization != "Bearer hunter2") { return 401; } }
  }
"""


class NginxSites:
    """Tests change `certificates` and the files below `eu/` and `us/` before `nginx` starts."""

    def __init__(self, shell):
        self.shell, self.ca = shell, Ca(shell.root)
        self.certificates = {(site, host): self.ca.issue(host) for site in IPV6 for host in (HOST, APEX, API)}
        shell.write("ns1/ca.pem", self.ca.pem)
        write_on_both(shell, "secrets/ca.pem", self.ca.pem)
        write_on_both(shell, "secrets/token", TOKEN)
        write_on_both(shell, "secrets/other", "another team's secret")
        for site in IPV6:
            shell.write(f"{site}/cart", "Your cart")
            shell.write(f"{site}/orders", "[]")

    def requests(self):
        """Return each request's address, host, path, status and Authorization header."""
        return [line.split(" ", 4) for line in self.shell.path("nginx/access.log").read_text().splitlines()]

    def nginx(self, rate=10, burst=20):
        servers = "".join(
            _SERVER
            % {
                "ipv4": SITES[site],
                "ipv6": IPV6[site],
                "host": host,
                "certificate": path,
                "root": self.shell.path(site),
            }
            for (site, host), path in self.certificates.items()
        )
        self.shell.write("nginx/nginx.conf", _NGINX % (rate, burst, servers))
        return self.shell.server('nginx -e stderr -p "$PWD" -c nginx.conf', "nginx", "getrlimit")

    @asynccontextmanager
    async def gtm(self, more_targets=()):
        """Serve shop/web and shop/api. Their health checks are too rare to notice a restart of nginx."""
        token = {"name": "Authorization", "prefix": "Bearer ", "valueFile": "token"}
        resources = [
            {"kind": "DnsZone", "metadata": {"name": "shop"}, "spec": ZONE},
            _service("web", [HOST, APEX, "*.img.shop.test"], [], more_targets),
            _service("api", [API], [token], ()),
        ]
        text = "\n---\n".join(
            json.dumps({"apiVersion": "gtm.internal/v1alpha1"} | each) for each in resources
        )
        async with peer_nodes(self.shell, text, flags="--secrets-dir secrets"), resolver(self.shell):
            yield


def _service(name, hosts, headers, more_targets):
    targets = [{"cluster": site, "address": each[site]} for site in IPV6 for each in (SITES, IPV6)]
    check = {"protocol": "HTTPS", "path": "/healthz", "tls": {"caFile": "ca.pem"}, "headers": headers}
    spec = {
        "hosts": hosts,
        "dns": {"ttl": "2s"},
        "targets": [*targets, *more_targets],
        "healthCheck": check | {"timeout": "8s", "interval": "10s", "rise": 1, "fall": 100},
        "routing": {"strategy": "failover", "order": ["eu", "us"], "ramp": {"step": "100%", "every": "1s"}},
    }
    return {"kind": "GlobalService", "metadata": {"namespace": "shop", "name": name}, "spec": spec}
