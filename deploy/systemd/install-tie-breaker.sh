#!/bin/sh
# SPDX-License-Identifier: Apache-2.0
# Installs the files that `gtm fleet apply` wrote beside this script, and starts the tie-breaker.
set -eu
cd "$(dirname "$0")"
PATH=/usr/local/bin:$PATH

fail() {
  echo "error: $1" >&2
  exit 1
}

[ -d witness ] || fail "run the copy of this script that gtm fleet apply wrote"
[ "$(id -u)" = 0 ] || fail "run this script as root"
[ -x /opt/gtm/bin/gtm ] || fail "install gtm in the virtual environment /opt/gtm"
version=$(sed -n 's/^GTM_ETCD_VERSION=//p' etcd.env)
etcd --version | grep -qF "etcd Version: $version" ||
  fail "install etcd $version in /usr/local/bin (https://github.com/etcd-io/etcd/releases)"
if [ -f /etc/gtm/etcd.env ] && [ ! -f /etc/gtm/witness.yaml ]; then
  fail "/etc/gtm/etcd.env belongs to another etcd member"
fi

id gtm >/dev/null 2>&1 || useradd --system --home-dir /var/lib/gtm --shell /usr/sbin/nologin gtm
install -d -o root -g gtm -m 0750 /etc/gtm
install -m 0640 -g gtm witness.yaml renewal.env etcd.env /etc/gtm/
for identity in etcd witness; do
  install -d -o gtm -g gtm -m 0700 "/etc/gtm/$identity"
  install -o gtm -g gtm -m 0600 "$identity"/* "/etc/gtm/$identity/"
done
install -m 0644 gtm-*.service gtm-renewal.timer /etc/systemd/system/
systemctl daemon-reload
systemctl enable gtm-etcd gtm-witness gtm-renewal.timer
systemctl restart gtm-etcd gtm-witness gtm-renewal.timer
echo "The tie-breaker is starting. To give it its vote, run gtm fleet apply again."
