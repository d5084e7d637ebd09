#!/usr/bin/env bash
# mount.sh DIRECTORY READ_AHEAD_KIB SIZE_MIB LATENCY_US IOPS MIB_PER_S: mounts ext4 on a modelled cloud volume
# (device.c) at DIRECTORY/mount, and prints "ready". It removes the volume when its input ends, so that nothing
# stays mounted if the caller is killed. Needs root.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
directory=$1 read_ahead_kib=$2 loop=
declare -A former_settings

# The settings of a loop device outlast its use.
set_queue() {
    local path=/sys/block/${loop#/dev/}/queue/$1
    former_settings[$path]=$(<"$path")
    echo "$2" >"$path"
}

remove() {
    set +e
    # Otherwise unmounting would first write out the page cache.
    rm -rf "$directory/mount/data"
    umount --lazy "$directory/mount"
    for path in "${!former_settings[@]}"; do echo "${former_settings[$path]}" >"$path"; done
    if [[ $loop ]]; then losetup --detach "$loop"; fi
    # The device's process ends when the file is no longer used.
    umount --lazy "$directory/file"
}

cc -std=gnu23 -O2 -Wall -Wextra -o "$directory/device" "$(dirname "$0")/device.c" -lm
touch "$directory/file"
mkdir "$directory/mount"
# A real device does not wait for a core.
nice -n -20 "$directory/device" "$directory/file" "${@:3}" </dev/null >&2
trap remove EXIT
loop=$(losetup --find --show --direct-io=on "$directory/file")
# A cloud volume has no write cache to flush, and counts merged requests of up to 256 KiB as one operation.
set_queue write_cache "write through"
set_queue max_sectors_kb 256
set_queue nomerges 0
set_queue read_ahead_kb "$read_ahead_kib"
mkfs.ext4 -q -E nodiscard,assume_storage_prezeroed=1 "$loop" >&2
mount "$loop" "$directory/mount"
mkdir "$directory/mount/data"
echo ready
cat >/dev/null
