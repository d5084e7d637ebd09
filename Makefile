# `make` lists the commands. `make check` never writes; `make fix` and `make gen` do.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Arguments for `make run`, `test`, `bench`, `sim`, `faults` and others: make run ARGS="--override listeners=PLAINTEXT://127.0.0.1:19092"
ARGS ?=
# For `make test`: the directory of one crate, such as storage.
CRATE =
# For `make dist` and `images`. Other tools export an ARCH too, so from the environment only our names count.
ARCH := $(filter x86_64 amd64 aarch64 arm64,$(ARCH))
TIMED := scripts/lib/timed
SETUP := $(TIMED) "set-up" 5 integration-tests/setup
# Where `make setup` puts cargo nextest.
export PATH := $(PATH):$(CURDIR)/.venv/nextest/bin
# One build for all its uses: a bug is only planted on request.
SIMULATION = --locked --profile sim --quiet -p ottla-sim --features planted-bugs
# All features except `containers`, which `make test-deployment` lints.
CLIPPY = cargo clippy --locked --quiet --workspace --all-targets --features ottla-integration-tests/libraries,ottla-sim/planted-bugs
# What `make test-all` runs. CONTRIBUTING.md says what each tier needs.
TIERS ?= test test-clients test-upgrade test-deep test-network test-crates test-packages test-deployment test-ecosystem
BUILT = "$$(scripts/lib/target-directory)/debug"
TRANSCRIPTS = python3 scripts/test/transcripts.py "$${OTTLA_BIN:-$$(scripts/lib/target-directory)/debug}" README.md docs/start/tutorial.md

.PHONY: $(shell sed -n 's/^\([a-z-]*\):.*/\1/p' Makefile)

help:
	@awk -F ':.*## ' '/^##@ / { printf "%s%s\n", gap, substr($$0, 5); gap = "\n" } /^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

##@ Every day

run: tools ## build the broker and the ottla command, and run the broker on 127.0.0.1:9092, with the schema registry on port 8081, data in ./ottla-data
	scripts/build/quick >/dev/null
	@printf '\nThe ottla command is %q/quick/ottla. To use it in another terminal, run:\n    export PATH=%q/quick:"$$PATH"\n\n' "$$(scripts/lib/target-directory)"{,}
	@OTTLA_DEFAULT_OTTLA_REGISTRY_LISTENER=127.0.0.1:8081 OTTLA_DEFAULT_OTTLA_REGISTRY_LISTENER_REQUIRED=false \
	exec "$$(scripts/lib/target-directory)/quick/ottla-broker" $(ARGS)

test: $(if $(CRATE),tools,test-build) ## run the tests that need only Rust and a C compiler; CRATE=storage selects a crate, ARGS=WORD selects tests
	$(TIMED) "tests" 10 scripts/test/runner $(if $(CRATE),crate $(CRATE),basic) $(ARGS)

check: lints ## formatting, lints, types, generated files, house rules, licences, manifests; the tiers lint their own Go and Java
	$(SETUP) python promtool
	$(TIMED) "format" 1 cargo fmt --all --check
	$(TIMED) "Python" 1 scripts/check/python
	$(TIMED) "JavaScript" 1 scripts/check/javascript
	$(TIMED) "generated files" 1 cargo xtask gen --check
	$(TIMED) "public API" 1 cargo xtask api --check
	$(TIMED) "house rules" 1 cargo xtask tidy
	$(TIMED) "features" 1 scripts/check/features
	$(TIMED) "licences and sources" 1 scripts/check/dependencies
	$(TIMED) "workflows" 1 scripts/check/workflows
	$(TIMED) "manifests" 1 scripts/check/deploy

fix: tools ## format, and apply the fixes that lints suggest
	$(SETUP) librdkafka
	$(CLIPPY) --fix --allow-dirty --allow-staged
	cargo fmt --all
	if [[ -x .venv/go/bin/gofmt ]]; then .venv/go/bin/gofmt -w integration-tests/{clients/go,ecosystem/sarama} examples/go; fi
	scripts/check/python --fix
	scripts/check/javascript --fix

gen: tools ## write generated code and reference from protocol-spec, the copies of the version, the listings of the crates' public API, the generated pages of docs/reference, and deploy/kubernetes
	cargo xtask gen
	cargo xtask api
	$(MAKE) --no-print-directory programs OTTLA_BIN=
	page=$$($(BUILT)/ottla-broker print-config-docs); printf '%s\n' "$$page" > docs/reference/configuration.md
	page=$$($(BUILT)/ottla-broker print-metrics-docs); printf '%s\n' "$$page" > docs/reference/metrics.md
	page=$$($(BUILT)/ottla-broker print-permissions-docs); printf '%s\n' "$$page" > docs/reference/permissions.md
	page=$$($(BUILT)/ottla man --markdown); printf '%s\n' "$$page" > docs/reference/commands.md
	scripts/package/manifests

clean: ## remove build output and .venv
	cargo clean
	rm -rf .venv

##@ Clusters on this machine

cluster: tools ## run three coordinators and three brokers as processes, clients at 127.0.0.1:19092, 29092, 39092
	scripts/cluster start

cluster-stop: ## stop those processes cleanly; their data are kept in ./ottla-cluster
	scripts/cluster stop

cluster-up: tools ## run three coordinators and three brokers as containers, clients at 127.0.0.1:19092, 29092, 39092; SECURE=1 adds TLS, authentication and ACLs until SECURE=0
	SECURE=$(SECURE) scripts/cluster-up

cluster-down: ## remove those containers and keep their data: cluster-up uses it again
	scripts/cluster-up down

cluster-delete: ## remove those containers AND ALL THEIR DATA
	scripts/cluster-up delete

certificates: ## create a CA, and a certificate for each node of deploy/secure.yaml, in deploy/certificates
	scripts/certificates

##@ Packages

dist: tools ## write a tarball, a .deb, a wheel and their checksums to dist/; ARCH=aarch64 or x86_64 for another processor
	OTTLA_ARCH=$(ARCH) scripts/package/dist

images: tools ## build the images ottla-broker, ottla-coordinator and ottla (static binaries in empty images), and ottla-kafka, the substitute for Kafka's images
	OTTLA_ARCH=$(ARCH) scripts/package/images

##@ Further tiers of tests

test-all: ## every tier of tests, on the programs of `make dist`, with a summary; needs root, Docker and micromamba
	scripts/test/all $(TIERS)

test-clients: programs ## librdkafka, Kafka's Java client and tools, Python, Go, kafkajs, kcat, S3, Azurite and a browser; ARGS=WORD selects
	$(SETUP) librdkafka kcat kdc openssl chromium python java franz sarama kafkajs old_librdkafka nextest seaweedfs azurite oidc
	$(TIMED) "real clients" 20 scripts/test/runner clients $(ARGS)
	$(if $(ARGS),,$(TIMED) "optional features of the client crate" 2 scripts/test/runner client-features)
	$(if $(ARGS),,$(TIMED) "tour" 2 integration-tests/tour.sh)
	$(if $(ARGS),,$(TIMED) "README and tutorial" 1 $(TRANSCRIPTS))

test-upgrade: programs last-release ## a rolling upgrade from the last release, and the data of the first one
	$(SETUP) librdkafka python nextest
	$(TIMED) "upgrade" 4 scripts/test/runner upgrade $(ARGS)

test-deep: test-build test-simulation ## all crash images and random schedules, the sweep of damaged files, 2,000 seeds of the simulation, planted bugs
	$(TIMED) "all crash images and schedules" 20 scripts/test/runner deep $(ARGS)

test-network: programs ## clusters with a lasting fault on each link and port; needs root or user namespaces; ARGS=WORD selects
	$(SETUP) python nftables
	PATH=$$PATH:/usr/sbin:/sbin OTTLA_BIN=$${OTTLA_BIN:-$(BUILT)} $(TIMED) "network faults" 10 .venv/bin/python -B integration-tests/network/sweep.py $(ARGS)

test-crates: programs ## the programs of `make run`, the tutorial's program in Rust, the crates as users get them, and the fuzz targets' build
	$(SETUP) kcat python
	$(TIMED) "programs of make run" 12 $(MAKE) --no-print-directory tour OTTLA_BIN=
	$(TIMED) "quick start" 4 scripts/examples/quick-start
	$(TIMED) "packaged crates" 6 scripts/examples/run rust
	$(TIMED) "fuzz targets" 3 cargo check --locked --manifest-path fuzz/Cargo.toml --no-default-features --target-dir "$$(scripts/lib/target-directory)" --quiet

test-packages: dist ## install and use the tarball, the .deb and the wheel; needs root and micromamba
	$(TIMED) "installation" 1 integration-tests/dist.sh
	$(TIMED) "another distribution" 1 integration-tests/foreign-root.sh
	$(TIMED) "wheel" 1 scripts/test/wheel
	$(TIMED) "example for pytest" 1 scripts/examples/run pytest

test-deployment: programs ## power cuts, clusters of containers, Kubernetes, Testcontainers; needs root, Docker and micromamba
	$(SETUP) librdkafka kcat openssl python java go nextest seaweedfs
	$(TIMED) "lints" 5 cargo clippy --locked --quiet -p ottla-integration-tests --all-targets --features containers -- -D warnings
	$(TIMED) "power cuts" 2 integration-tests/power-cuts.sh
	$(TIMED) "containers" 15 scripts/test/containers containers:: --skip containers::soak
	$(TIMED) "Kubernetes" 7 integration-tests/kubernetes/run
	$(TIMED) "examples with the image" 2 scripts/examples/run junit compose
	$(TIMED) "Testcontainers for Go, Python and Node" 3 scripts/examples/run go python node

test-ecosystem: tools ## Flink, Spark, Debezium, Quix Streams, Sarama, kafkajs and readers of Iceberg tables, while a broker is killed; ARGS=flink for one
	$(TIMED) "ecosystem" 20 integration-tests/ecosystem/run $(ARGS)

##@ Single checks and measurements

sim: tools ## simulate 2,000 clusters with faults, 60 s each; SEED=n replays one, ARGS=--verbose prints its events
	cargo run $(SIMULATION) -- $(if $(SEED),--seed $(SEED)) $(ARGS)

sim-bugs: tools ## plant one bug at a time, and check that the simulation catches it
	cargo run $(SIMULATION) -- --bugs

quick: programs ## check the output of the examples in the README and the tutorial, and run the tutorial's program in Rust
	$(SETUP) kcat python
	$(TRANSCRIPTS)
	scripts/examples/quick-start

tour: tools ## write and read a text with every codec, with a kill -9 in between, by kcat and Python clients
	$(SETUP) kcat python
	scripts/build/quick >/dev/null
	integration-tests/tour.sh quick

faults: tools ## test clusters of containers that are killed, paused, disconnected, wiped and filled up; needs Docker
	$(SETUP) librdkafka kcat openssl python java nextest
	scripts/test/containers $(or $(ARGS),containers:: --skip containers::soak)

test-kubernetes: images ## install, update and grow the Helm chart's variants on a Kubernetes in containers; needs Docker and micromamba
	$(SETUP) go openssl seaweedfs
	integration-tests/kubernetes/run $(ARGS)

soak: tools ## test a cluster of containers under load with random faults for MINUTES=n (60); SEED=n repeats a run
	$(SETUP) librdkafka python nextest
	OTTLA_SOAK_MINUTES=$(or $(MINUTES),60) OTTLA_SOAK_SEED=$(or $(SEED),$$RANDOM) scripts/test/containers containers::soak

fuzz: tools ## fuzz every decoder and parser for FUZZ_SECONDS each (default 60; needs a nightly compiler)
	scripts/test/fuzz

# Of the load program, only what its loops use is optimized. The clients' generic code is compiled with the program itself.
bench: tools ## measure the programs of `make dist` beside Kafka and the limits of this machine, for docs/reference/benchmarks.md and README.md
	$(SETUP) librdkafka openssl nftables python java franz seaweedfs
	programs=$${OTTLA_BIN:-$$(scripts/build/static)}; OTTLA_BIN=$$programs cargo bench --locked --profile dev --config .cargo/quick.toml \
		--config=profile.dev.package.{ottla-{integration-tests,client-sdk},rdkafka{,-sys},futures-{core,util},tracing{,-core}}.opt-level=2 \
		--config=profile.dev.package.ottla-{cluster,storage}.opt-level=0 \
		-p ottla-integration-tests --features clients --bench figures -- $(ARGS)

bench-cloud-disk: tools ## print only the rows of `make bench` on modelled cloud volumes, for OTTLA_BIN or the programs of `make run`; needs root
	$(SETUP) java
	cargo build --locked --workspace --example cloud_disk
	programs=$${OTTLA_BIN:-$$(scripts/build/quick)}; OTTLA_BIN=$$programs $(BUILT)/examples/cloud_disk $(ARGS)

bench-tables: tools ## print only the rows of `make bench` about Iceberg tables, for OTTLA_BIN or the programs of `make dist`
	$(SETUP) python
	programs=$${OTTLA_BIN:-$$(scripts/build/static)}; OTTLA_BIN=$$programs .venv/bin/python integration-tests/benches/tables/measure.py $(ARGS)

bench-zones: tools ## print only the rows of `make bench` about relayed topics, for OTTLA_BIN or the programs of `make dist`; needs root or user namespaces
	$(SETUP) nftables python java
	programs=$${OTTLA_BIN:-$$(scripts/build/static)}; OTTLA_BIN=$$programs PYTHONPATH=integration-tests/network:integration-tests/benches/tables \
		.venv/bin/python -B integration-tests/benches/zones/traffic.py $(ARGS)

bench-commands: tools ## time produce, consume, backup, restore and the console's search beside kcat, jq and cp, for OTTLA_BIN or the programs of `make dist`
	$(SETUP) python kcat
	programs=$${OTTLA_BIN:-$$(scripts/build/static)}; OTTLA_BIN=$$programs .venv/bin/python integration-tests/benches/commands/timings.py $(ARGS)

setup: tools ## install what the tiers need besides Rust: kcat, Chromium, and clients for Python, Java and Go, promtool, SeaweedFS, Azurite and nextest in .venv
	@integration-tests/setup

# Parts of the tiers. With --examples, the programs get the features that they have in tests, and are not built twice.
test-build: tools
	$(TIMED) "build" 10 cargo build --locked --workspace --bins --tests --examples

programs: tools
	$(if $(OTTLA_BIN),,$(TIMED) "programs" 10 cargo build --locked --workspace --bins --examples)

last-release: tools
	$(TIMED) "last release" 10 scripts/build/released

test-simulation: tools
	$(TIMED) "build of the simulation" 5 cargo build $(SIMULATION)
	$(TIMED) "2000 seeds" 30 cargo run $(SIMULATION) -- --seeds 2000
	$(TIMED) "planted bugs" 2 cargo run $(SIMULATION) -- --bugs

# The part of `make check` that needs only compilers.
lints: tools
	$(SETUP) librdkafka
	$(TIMED) "lints" 10 $(CLIPPY) -- -D warnings
	$(TIMED) "lints of ottla-test without its broker" 1 cargo clippy --locked --quiet -p ottla-test -p ottla-test-features --no-default-features --lib --tests -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(TIMED) "documentation of the client crate" 2 cargo doc --locked --quiet --no-deps --all-features -p ottla-client-sdk

tools: ; @scripts/lib/tools
