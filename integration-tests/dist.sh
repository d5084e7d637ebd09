#!/usr/bin/env bash
# Installs the tarball and the .deb of `make dist` outside of the checkout, and writes and reads records. The .deb goes into an overlay of
# this machine's root, with its own processes and network, so only the tools for that are installed on the machine. That needs root.
# It also checks the packages' version, commit, notices and links.
set -euo pipefail
shopt -s inherit_errexit
programs=(ottla-broker ottla-coordinator ottla)
pid=

fail() {
    echo "failed: $*" >&2
    exit 1
}

# completed PREFIX PROGRAM SUBCOMMAND WORD: what bash offers for the word.
completed() (
    set +eu
    # shellcheck source=/dev/null
    source "$1/share/bash-completion/completions/$2"
    read -ra registered < <(complete -p "$2")
    COMP_WORDS=("${@:2}") COMP_CWORD=2
    "${registered[-2]}" "$2" "$4" "$3"
    echo "${COMPREPLY[*]}"
)

# has_manuals PREFIX ZSH_DIRECTORY
has_manuals() {
    local program
    for program in "${programs[@]}"; do
        [[ $("$1/bin/$program" --version) == "$program "* ]] || fail "$program does not run"
        zgrep -q "^\.TH $program 1" "$1/share/man/man1/$program".1* || fail "no manual page of $program"
        zgrep -q '^\.TH' "$1/share/man/man1/$program-health".1* || fail "no manual page of $program health"
        [[ $(completed "$1" "$program" health --hel) == --help ]] || fail "bash does not complete $program"
        grep -qx "#compdef $program" "$1/share/zsh/$2/_$program" || fail "no completions of $program for zsh"
        grep -q "^complete -c $program " "$1/share/fish/vendor_completions.d/$program.fish" || fail "no completions of $program for fish"
    done
}

# has_notices DIRECTORY: looks for one text of each kind: of a crate, of bundled C code, and of the toolchain's libraries.
has_notices() {
    local text
    grep -q 'Apache License' "$1/LICENSE" || fail "$1 lacks Ottla's licence"
    for text in 'Copyright.*Tokio Contributors' ': aws-lc/LICENSE' 'For Zstandard software' 'notices for The Rust Standard Library' \
        'GNU LESSER GENERAL PUBLIC LICENSE' 'GCC RUNTIME LIBRARY EXCEPTION'; do
        grep -q "$text" "$1/THIRD-PARTY-NOTICES.txt" || fail "the notices in $1 lack '$text'"
    done
}

# has_no_dead_links PATH...: checks the relative links of these pages, with their anchors.
has_no_dead_links() {
    local report
    # lychee takes the placeholders NAME://host:port and file:///DIR in the generated reference for links.
    report=$("$lychee" --offline --include-fragments --no-ignore --no-progress --exclude '/host:port|^file:///DIR$' -- "$@" 2>&1) || fail "dead links: $report"
}

# has_documents DIRECTORY
has_documents() {
    has_notices "$1"
    [[ -s $1/README.md && -s $1/SECURITY.md && -s $1/docs/start/install.md ]] || fail "$1 lacks the manual"
    grep -qxF "## $version" "$1/CHANGELOG.md" || fail "the changelog in $1 has no section for $version"
    has_no_dead_links "$1/**/*.md"
}

wheel_contents() {
    python3 -m zipfile --extract ottla-*.whl wheel
    has_notices wheel/*.dist-info/licenses
    # The metadata end with the wheel's README. Python spells a pre-release in its own way.
    cp wheel/*.dist-info/METADATA wheel/README.md
    grep -qxE "Version: ${version/-*/.+}" wheel/README.md || fail "the wheel's version is not $version"
    has_no_dead_links wheel/README.md
}

deb_contents() {
    [[ $(dpkg-deb --field ./*.deb Version) == "${version/-/\~}" ]] || fail "the .deb's version is not $version"
    dpkg-deb --extract ./*.deb unpacked
    has_documents unpacked/usr/share/doc/ottla
}

# names_release PROGRAM: the running program has the version and the commit in its log and in its metrics.
names_release() {
    local line commit address metrics
    line=$(grep "$1 starts" broker.log | tr -d '"')
    [[ $line =~ version="$version"\ commit=(([0-9a-f]{7,})[^ ]*) ]] || fail "$1 does not log $version and a commit: $line"
    commit=${BASH_REMATCH[1]}
    [[ -z $built_commit || $built_commit == "${BASH_REMATCH[2]}"* ]] || fail "$1 is built from $commit, not from $built_commit"
    address=$(grep -oP 'http on \K\S+' broker.log | tail -n 1)
    metrics=$(no_proxy=127.0.0.1 python3 -c 'import sys, urllib.request as r; print(r.urlopen(sys.argv[1], timeout=30).read().decode())' "$address/metrics")
    [[ $metrics == *"ottla_build_info{version=\"$version\",commit=\"$commit\"} 1"* ]] || fail "the metrics of $1 lack $version and $commit"
}

free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

# start COMMAND...
start() {
    "$@" >>broker.log 2>&1 &
    pid=$!
    ottla health --timeout 30s >/dev/null
}

stop() {
    kill "$pid"
    wait "$pid" || fail "the node did not stop cleanly"
    pid=
}

# appends RECORD ALL: writes a record, and expects these in the topic.
appends() {
    local records
    echo "$1" | ottla produce kept
    records=$(ottla consume kept | xargs)
    [[ $records == "$2" ]] || fail "read '$records' instead of '$2'"
}

tarball() {
    local program port
    mkdir prefix
    tar --extract --file "ottla-$version"-*.tar.gz --strip-components 1 --no-overwrite-dir --keep-directory-symlink --directory prefix
    has_manuals prefix site-functions
    has_documents prefix/share/doc/ottla
    for program in "${programs[@]}"; do
        [[ $("prefix/bin/$program" --version) == "$program $version" ]] || fail "the version of $program is not $version"
    done
    port=$(free_port)
    local -x PATH=$PWD/prefix/bin:$PATH OTTLA_BOOTSTRAP=127.0.0.1:$port OTTLA_CONFIG=/dev/null
    start ottla-broker --override "listeners=PLAINTEXT://127.0.0.1:$port" --override ottla.http.listener=127.0.0.1:0
    ottla topic create kept >/dev/null
    appends one "one"
    names_release ottla-broker
    stop

    local -x KAFKA_OTTLA_HTTP_LISTENER=127.0.0.1:$port
    ottla-coordinator --override "listeners=CONTROLLER://127.0.0.1:$(free_port)" --override log.dirs=quorum >>broker.log 2>&1 &
    pid=$!
    timeout 30 sh -c 'until ottla-coordinator health; do sleep 0.1; done' &>/dev/null || fail "the coordinator does not become ready"
    names_release ottla-coordinator
    stop
    echo "the tarball works"
}

# Runs in new namespaces, with which all these mounts and processes end.
overlay() {
    mkdir layers
    mount -t tmpfs layers layers
    mkdir layers/{upper,work,root}
    mount -t overlay root -o lowerdir=/,upperdir=layers/upper,workdir=layers/work layers/root
    local root=layers/root directory device
    for directory in dev run tmp; do mount -t tmpfs "$directory" "$root/$directory"; done
    for device in null random urandom; do
        touch "$root/dev/$device"
        mount --bind "/dev/$device" "$root/dev/$device"
    done
    ln -s /proc/self/fd "$root/dev/fd"
    mount -t proc proc "$root/proc"
    ip link set lo up
    cp ./*.deb "$root/tmp/ottla.deb"
    cp "$0" "$root/tmp/dist.sh"
    exec chroot "$root" env --ignore-environment --chdir /tmp PATH=/usr/sbin:/usr/bin:/sbin:/bin bash dist.sh deb
}

# unit KEY: a value of the installed unit.
unit() { sed -n "s/^$1=//p" /lib/systemd/system/ottla.service; }

# Does what systemd does with the unit.
start_service() {
    local user command
    user=$(unit User)
    read -ra command < <(unit ExecStart)
    install --directory --owner "$user" --group "$user" --mode "$(unit StateDirectoryMode)" "/var/lib/$(unit StateDirectory)"
    start setpriv --reuid "$user" --regid "$user" --init-groups --no-new-privs --reset-env env --chdir "$(unit WorkingDirectory)" "${command[@]}"
}

# package ASKED ARGUMENT...: runs dpkg, and expects that the package asks systemd for this, for the other services too, and for nothing else.
package() {
    local asked name
    : >/tmp/systemctl.log
    dpkg --no-triggers --force-unsafe-io "${@:2}" >/dev/null
    asked=$(grep -owE '(try-restart|restart|start|stop) ottla.service' /tmp/systemctl.log || true)
    [[ $asked == "$1" ]] || fail "dpkg ${*:2} asked systemd for '$asked' instead of '$1'"
    for name in mirror tables; do
        asked=$(grep -owE "(try-restart|restart|start|stop) ottla-$name.service" /tmp/systemctl.log || true)
        [[ ${asked/-$name/} == "$1" ]] || fail "dpkg ${*:2} asked systemd for '$asked' for ottla-$name, and for '$1'"
    done
}

deb() {
    local settings=/etc/ottla/server.properties complaints name
    trap '(($? == 0)) || tail -n 20 broker.log' EXIT
    touch broker.log
    # A machine that never had Ottla, and lacks the rules of containers against manual pages and services. Its systemd only takes notes.
    dpkg --no-triggers --purge ottla &>/dev/null
    rm -rf /{etc,var/lib}/ottla /etc/systemd/system/{,*/}ottla{,-mirror,-tables}.service* /etc/dpkg/dpkg.cfg.d/* /usr/sbin/policy-rc.d /bin/systemctl
    mkdir -p /run/systemd/system
    printf '#!/bin/sh\necho "$*" >>/tmp/systemctl.log\n' >/bin/systemctl
    chmod +x /bin/systemctl

    package "" --install ottla.deb
    has_manuals /usr vendor-completions
    [[ ! -L /etc/systemd/system/multi-user.target.wants/ottla.service ]] || fail "the service would start before it is configured"
    for name in mirror tables; do
        [[ ! -L /etc/systemd/system/multi-user.target.wants/ottla-$name.service ]] || fail "ottla-$name would start before it is configured"
        [[ -f /etc/ottla/$name.env ]] || fail "ottla-$name has no settings"
    done
    [[ $(stat --format '%U:%G %a' /etc/ottla) == "root:ottla 750" ]] || fail "others can read the settings"
    # It only warns of unknown keys and bad values.
    complaints=$(systemd-analyze verify --man=no /lib/systemd/system/ottla{,-mirror,-tables}.service 2>&1) || fail "$complaints"
    [[ $complaints != *ottla* ]] || fail "$complaints"
    start_service
    ottla topic create kept >/dev/null
    appends one "one"
    [[ $(stat --format %U /var/lib/ottla/kept-0) == ottla ]] || fail "the data are not the service's"

    # The next version comes with other settings, too. From here on, the broker is only found if the edited ones are kept.
    sed -i 's/:9092$/:19092/' "$settings"
    export OTTLA_BOOTSTRAP=127.0.0.1:19092
    dpkg-deb --raw-extract ottla.deb next
    sed -i 's/^Version: .*/&+next/' next/DEBIAN/control
    echo "# A new remark." >>"next$settings"
    dpkg-deb -Znone --build next next.deb >/dev/null
    package "try-restart ottla.service" --force-confdef --install next.deb 2>/dev/null
    [[ -f $settings.dpkg-dist ]] || fail "the new settings are not offered"
    stop
    start_service
    appends two "one two"

    package "stop ottla.service" --remove ottla
    stop
    [[ ! -e /usr/bin/ottla-broker ]] || fail "the programs are not removed"
    package "try-restart ottla.service" --install next.deb
    start_service
    appends three "one two three"

    package "stop ottla.service" --purge ottla
    stop
    [[ ! -e $settings ]] || fail "the settings are not purged"
    package "" --install ottla.deb
    unset OTTLA_BOOTSTRAP
    start_service
    appends four "one two three four"
    stop
    echo "the .deb works, and keeps data at upgrade, removal and purge"
}

leave() {
    local status=$?
    [[ -z $pid ]] || kill -9 "$pid" 2>/dev/null || true
    ((status == 0)) || tail -n 20 "$work/broker.log" 2>/dev/null || true
    rm -rf "$work"
}

case ${1:-} in
overlay | deb)
    [[ $$ == 1 ]] || fail "this step mounts or deletes, and only runs in the test's own namespaces"
    "$1"
    exit
    ;;
esac

script=$(realpath "$0")
cd "$(dirname "$script")/.."
source scripts/lib/packages
[[ -f dist/SHA256SUMS ]] || fail "no packages: run make dist"
version=$(scripts/lib/version)
lychee=$(scripts/lib/conda-tool lychee 0.23)
# Programs that were built beforehand may be of any commit, unless OTTLA_COMMIT names it.
built_commit=${OTTLA_COMMIT:-}
if [[ -z $built_commit && -z ${OTTLA_STATIC:-} ]]; then built_commit=$(git rev-parse HEAD); fi
work=$(mktemp -d "${TMPDIR:-/tmp}/ottla-dist-test.XXXXXX")
trap leave EXIT
cp dist/* "$work"
cd "$work"
sha256sum --check --strict --quiet SHA256SUMS
for file in ottla*; do grep -qF "  $file" SHA256SUMS || fail "no checksum of $file"; done
wheel_contents
if command -v dpkg >/dev/null; then deb_contents; fi
tarball

namespaces=(unshare --mount --net --pid --fork --kill-child)
if command -v dpkg >/dev/null && may_be_root && "${as_root[@]}" "${namespaces[@]}" true; then
    command -v systemd-analyze >/dev/null || install_packages "systemd-analyze" systemd
    PATH=$PATH:/usr/sbin command -v ip >/dev/null || install_packages "ip" iproute2
    PATH=$PATH:/usr/sbin command -v adduser >/dev/null || install_packages "adduser" adduser
    "${as_root[@]}" env PATH="$PATH:/usr/sbin:/sbin" "${namespaces[@]}" "$script" overlay
else
    fail "the test of the .deb needs dpkg, and root with the right to create namespaces"
fi
