# The last step is a command that also runs on a developer's machine; CONTRIBUTING.md describes it.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.command }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        # Each change must pass .ci/run. All tiers run for a release's tag, once a week, and on request.
        command: >-
          ${{ fromJSON((github.ref_type == 'tag' || github.event_name == 'schedule' || github.event_name == 'workflow_dispatch')
          && '["make check", "make test-all"]' || '[".ci/run"]') }}
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          # The rolling upgrade builds the last release from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Make room for the builds
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # The test of a full disk mounts a small file system in a user namespace, which Ubuntu 24.04 forbids by default.
      - name: Allow user namespaces
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      # Some tools come from `apt-get download`, which fails if the image's lists name versions that have been replaced.
      - name: Update the package lists
        run: sudo apt-get update -qq
      - name: Install the oldest supported Rust
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      # It keeps the downloaded and the compiled third-party crates, but not the workspace's own.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - name: Cache the downloads of Maven, Go, pip and npm
        uses: actions/cache@v4
        with:
          path: |
            ~/.m2/repository
            ~/go/pkg/mod
            ~/.cache/pip
            ~/.npm
          key: >-
            downloads-${{ matrix.command }}-${{ hashFiles('**/pom.xml', '**/go.sum', '**/requirements.txt', '**/package-lock.json') }}
      # The tiers fetch their tools with micromamba and apt. GitHub sets CI=true, which lets them start Docker.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: ${{ matrix.command }}
