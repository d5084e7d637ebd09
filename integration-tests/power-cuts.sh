#!/usr/bin/env bash
# Cuts the power of real file systems under a broker (clients/power_cuts.py). Needs root and loop devices.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/lib/packages
PATH=$PATH:/usr/sbin:/sbin
# All mounts and processes end with these.
namespaces=(unshare --mount --net --pid --fork --kill-child)
work=$(mktemp -d "${TMPDIR:-/tmp}/ottla-power-cuts.XXXXXX")
as_root=()
trap '"${as_root[@]}" rm -rf "$work"' EXIT
refuse() {
    echo "the power cuts need root with the right to create namespaces and to mount loop devices" >&2
    exit 1
}
may_be_root || { as_root=() && refuse; }
command -v mkfs.ext4 >/dev/null || install_packages "mkfs.ext4" e2fsprogs
mkdir "$work/trial"
mkfs.ext4 -q "$work/trial.image" 8M >/dev/null
"${as_root[@]}" "${namespaces[@]}" mount -o loop "$work/trial.image" "$work/trial" 2>/dev/null || refuse

command -v ip >/dev/null || install_packages "ip" iproute2
kinds=(ext4)
if grep -qw xfs /proc/filesystems; then
    command -v mkfs.xfs >/dev/null || install_packages "mkfs.xfs" xfsprogs
    kinds+=(xfs)
fi
broker=${OTTLA_BIN:-$(scripts/lib/target-directory)/debug}/ottla-broker
"${as_root[@]}" env PATH="$PATH" timeout 10m "${namespaces[@]}" .venv/bin/python -B integration-tests/clients/power_cuts.py "$broker" "$work" "${kinds[@]}"
