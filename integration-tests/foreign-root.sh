#!/usr/bin/env bash
# Runs the programs of the tarball of `make dist` in CentOS 7's root file system, whose nsswitch.conf names modules that a static glibc
# crashes with. They have to look up names in /etc/hosts and the DNS all the same. That needs root and micromamba.
set -euo pipefail

fail() {
    echo "failed: $*" >&2
    exit 1
}

# Without HOME, the home directory is looked up, too.
run() { env --ignore-environment "$(command -v chroot)" root "/bin/$1" "${@:2}"; }

# Runs in new namespaces, with which all these mounts and processes end.
inside() {
    local status=0 device
    trap '(($? == 0)) || tail -n 20 broker.log' EXIT
    mount -t proc proc root/proc
    touch root/dev/{null,random,urandom} broker.log
    for device in null random urandom; do mount --bind "/dev/$device" "root/dev/$device"; done
    ip link set lo up
    # The broker looks up its own name for a listener without a host.
    hostname in-dns.test
    dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --user=root --bind-interfaces --listen-address=127.0.0.1 \
        --address=/#/ --host-record=in-dns.test,127.0.0.1
    run ottla-broker --override listeners=PLAINTEXT://:9092 &>broker.log &
    run ottla -b in-hosts:9092 health --timeout 30s >/dev/null || fail "the broker does not become ready"
    echo one | run ottla -b in-dns.test:9092 produce kept
    [[ $(run ottla -b in-hosts:9092 consume kept) == one ]] || fail "the record is not read"
    run ottla -b unknown.test:9092 --timeout 1s topic list &>/dev/null || status=$?
    ((status == 4)) || fail "the command ends with $status for an unknown name, not with 4"
    status=0
    run ottla-coordinator health --override ottla.http.listener=unknown.test:9095 &>/dev/null || status=$?
    ((status > 0 && status < 126)) || fail "the coordinator ends with $status for an unknown name"
    echo "the programs look up names on CentOS 7"
}

if [[ ${1:-} == inside ]]; then
    [[ $$ == 1 ]] || fail "this step mounts, and only runs in the test's own namespaces"
    inside
    exit
fi

script=$(realpath "$0")
cd "$(dirname "$script")/.."
source scripts/lib/packages
PATH=$PATH:/usr/sbin:/sbin
[[ -f dist/SHA256SUMS ]] || fail "no packages: run make dist"
namespaces=(unshare --mount --net --uts --pid --fork --kill-child)
if ! { [[ $(uname -m) == x86_64 ]] && command -v micromamba >/dev/null && may_be_root && "${as_root[@]}" "${namespaces[@]}" true; }; then
    fail "the test on another distribution needs x86-64, micromamba, and root with the right to create namespaces"
fi
command -v ip >/dev/null || install_packages "ip" iproute2
command -v dnsmasq >/dev/null || install_packages "a name server" dnsmasq-base

work=$(mktemp -d "${TMPDIR:-/tmp}/ottla-foreign-root.XXXXXX")
trap '"${as_root[@]}" rm -rf "$work"' EXIT
micromamba create --quiet --yes --always-copy --prefix "$work/centos" --override-channels --channel conda-forge sysroot_linux-64=2.17
mv "$work/centos/x86_64-conda-linux-gnu/sysroot" "$work/root"
mkdir "$work"/root/{bin,dev,proc}
tar --extract --file dist/ottla-*.tar.gz --strip-components 2 --directory "$work/root/bin" --wildcards '*/bin/*'
cd "$work"
printf '%s: files db hesiod dns\n' hosts passwd group services >root/etc/nsswitch.conf
echo '127.0.0.1 localhost in-hosts' >root/etc/hosts
echo 'nameserver 127.0.0.1' >root/etc/resolv.conf
"${as_root[@]}" env PATH="$PATH" "${namespaces[@]}" "$script" inside
