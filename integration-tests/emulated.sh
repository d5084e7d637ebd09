#!/usr/bin/env bash
# emulated.sh [ARCH]: runs the packages of `make dist ARCH=aarch64` under qemu-user. The broker of each takes over the data of the one before,
# which is killed. Its own command and this machine's kcat both write with every codec and read everything, so checksums must agree.
set -euo pipefail
cd "$(dirname "$0")/.."
OTTLA_ARCH=${1:-aarch64}
source scripts/lib/packages
source scripts/lib/processor
need_emulator
command -v kcat >/dev/null || install_packages kcat kcat
work=$(mktemp -d) pid=
leave() {
    (($? == 0)) || tail -n 20 "$work/broker.log" 2>/dev/null || true
    [[ -z $pid ]] || kill -9 "$pid" || true
    rm -rf "$work"
}
trap leave EXIT

mkdir "$work/tarball"
tar --extract --file dist/ottla-*-"$arch"-linux.tar.gz --strip-components 1 --directory "$work/tarball"
dpkg-deb --extract dist/ottla_*_"$debian_arch".deb "$work/deb"
python3 -m zipfile --extract dist/ottla-*_"$arch".whl "$work/wheel"
cd "$work"
chmod +x wheel/*.data/scripts/*
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
export OTTLA_BOOTSTRAP=127.0.0.1:$port OTTLA_CONFIG=/dev/null

for programs in tarball/bin deb/usr/bin wheel/*.data/scripts; do
    ottla=(timeout 120 "${emulator[@]}" "$programs/ottla") kcat=(timeout 120 kcat -b "$OTTLA_BOOTSTRAP" -t kept)
    "${emulator[@]}" "$programs/ottla-broker" --override "listeners=PLAINTEXT://$OTTLA_BOOTSTRAP" --override ottla.http.listener= &>>broker.log &
    pid=$!
    "${ottla[@]}" health --timeout 60s >/dev/null
    [[ -f written ]] || "${ottla[@]}" topic create kept >/dev/null
    for codec in none gzip snappy lz4 zstd; do
        seq --format "ottla $programs $codec %g" 1000 | tee --append written | "${ottla[@]}" produce kept --compression "$codec"
        seq --format "kcat $programs $codec %g" 1000 | tee --append written | "${kcat[@]}" -P -z "$codec"
    done
    "${ottla[@]}" consume kept | cmp - written
    "${kcat[@]}" -C -e -q -X check.crcs=true | cmp - written
    kill -9 "$pid"
    wait "$pid" 2>/dev/null || true
    pid=
    echo "the ${programs%%/*} for $arch works: $(wc --lines <written) records"
done
