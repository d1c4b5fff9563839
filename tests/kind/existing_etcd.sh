# SPDX-License-Identifier: Apache-2.0
# shellcheck shell=bash disable=SC2154
# An etcd that gtm does not manage, for the stage `existing-etcd`. It has its own CA, and runs on a node of ap.

etcd_work=$work/existing-etcd

on_etcd_cluster() { on 2 --namespace default --request-timeout 0 "$@"; }
etcd_endpoint() { echo "$(node_address 2):12379"; }

# etcdctl_as USER ARGS…
etcdctl_as() {
    on_etcd_cluster exec existing-etcd -- etcdctl --endpoints "https://$(etcd_endpoint)" --command-timeout 30s \
        --dial-timeout 10s --cacert /tls/ca.crt --cert "/tls/$1.crt" --key "/tls/$1.key" "${@:2}"
}

create_etcd_certificates() (
    mkdir -p "$etcd_work/tls"
    cd "$etcd_work/tls" || exit
    request=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
    "${request[@]}" -subj /CN=etcd-ca -keyout ../ca.key -out ca.crt
    for name in server root billing; do
        "${request[@]}" -subj "/CN=$name" -keyout "$name.key" -out "$name.crt" -CA ca.crt -CAkey ../ca.key \
            -addext basicConstraints=CA:false -addext "subjectAltName=IP:$(node_address 2)"
    done
    gtm ca init ../ca/control control.gtm.test
    cat ca.crt ../ca/control/root.pem >client-cas.crt
)

start_existing_etcd() {
    create_etcd_certificates
    on_etcd_cluster create secret generic existing-etcd --from-file "$etcd_work/tls"
    on_etcd_cluster create -f - <<END
apiVersion: v1
kind: Pod
metadata: {name: existing-etcd}
spec:
  nodeName: $(workload_nodes ap | sed -n 1p)
  hostNetwork: true
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: etcd
      image: $(sed -n 's/^ *image: \(.*etcd:.*\)/\1/p' "$root/deploy/helm/gtm-manager/values.yaml")
      command:
        - etcd
        - --data-dir=/data/etcd
        - --listen-client-urls=https://$(etcd_endpoint)
        - --advertise-client-urls=https://$(etcd_endpoint)
        - --listen-peer-urls=http://127.0.0.1:12380
        - --initial-advertise-peer-urls=http://127.0.0.1:12380
        - --initial-cluster=default=http://127.0.0.1:12380
        - --client-cert-auth
        - --trusted-ca-file=/tls/client-cas.crt
        - --cert-file=/tls/server.crt
        - --key-file=/tls/server.key
      resources: {requests: {cpu: 100m}}
      volumeMounts: [{name: tls, mountPath: /tls}, {name: data, mountPath: /data}]
  volumes: [{name: tls, secret: {secretName: existing-etcd}}, {name: data, emptyDir: {}}]
END
    wait_for "the existing etcd" etcdctl_as billing put /billing/invoice 42
    etcdctl_as root user add billing --no-password
    etcdctl_as root role add billing
    etcdctl_as root role grant-permission billing --prefix readwrite /billing/
    etcdctl_as root user grant-role billing billing
}

# Prints the other application's keys and their revisions, as its own user.
print_foreign_keys() {
    etcdctl_as billing get --prefix /billing/ --write-out fields | grep -E '^"(Key|Value|ModRevision)"'
}

# apply_with_existing_etcd INDEX…: makes these clusters the fleet. us runs only an agent.
apply_with_existing_etcd() {
    local etcd
    etcd="etcd: {endpoints: ['$(etcd_endpoint)'], ca: tls/ca.crt}"
    print_fleet_file "$etcd"$'\n'"$(print_kind_values)" "$@" |
        sed '/^    region: us$/a\    control_plane: false' >"$etcd_work/fleet.yaml"
    gtm fleet apply -f "$etcd_work/fleet.yaml" --import-keys "$etcd_work/ca" --agent-set gateway.drainSeconds=1 \
        --timeout 3m --yes
}

uninstall_with_existing_etcd() { gtm fleet uninstall -f "$etcd_work/fleet.yaml" --yes --delete-data --delete-keys; }

remove_existing_etcd() {
    on_etcd_cluster delete pod/existing-etcd secret/existing-etcd --ignore-not-found
    rm -rf "$etcd_work"
}
