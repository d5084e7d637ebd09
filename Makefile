# `make` lists the commands. `make check` never writes; `make fix` and `make gen` do.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Arguments for `make run`, `test`, `bench`, `sim`, `faults` and others: make run ARGS="--override listeners=PLAINTEXT://127.0.0.1:19092"
ARGS ?=
# For `make dist` and `images`. Other tools export an ARCH too, so from the environment only our names count.
ARCH := $(filter x86_64 amd64 aarch64 arm64,$(ARCH))
TIMED := scripts/timed
# Where `make setup` puts cargo nextest.
export PATH := $(PATH):$(CURDIR)/.venv/nextest/bin
# One build for all its uses: a bug is only planted on request. In a directory of its own, since no other program may have them.
SIMULATION = --locked --profile sim --quiet -p ottla-sim --features planted-bugs

.PHONY: help run test test-fast test-programs last-release test-crates test-packages test-kubernetes ecosystem check lints fix gen bench fuzz sim sim-bugs quick tour dist images faults soak cluster cluster-stop cluster-up cluster-down cluster-delete certificates setup tools clean

help: ## list the commands
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' Makefile

run: tools ## build the broker and run it on 127.0.0.1:9092, with the schema registry on port 8081, data in ./ottla-data
	cargo build --profile quick -p ottla-broker
	OTTLA_DEFAULT_OTTLA_REGISTRY_LISTENER=127.0.0.1:8081 OTTLA_DEFAULT_OTTLA_REGISTRY_LISTENER_REQUIRED=false \
	exec "$$(scripts/target-directory)/quick/ottla-broker" $(ARGS)

test: setup ## every test: unit, crash images, recorded sessions, real clients, simulation, clusters of containers
	$(TIMED) "build" 8 scripts/test-runner build
	scripts/beside test-programs $(TIMED) "tests" 25 scripts/test-runner default $(ARGS)
	scripts/beside test-crates $(MAKE) --no-print-directory test-packages

test-fast: setup ## the tests without real clients, simulations and crash images, in about five minutes once they are built
	scripts/test-runner fast $(ARGS)

# Parts of `make test`. The first two keep the processors busy while tests wait.
test-programs: last-release
	$(TIMED) "static programs" 10 scripts/static
	$(TIMED) "build of the simulation" 5 cargo build $(SIMULATION)
	$(TIMED) "simulation" 10 cargo run $(SIMULATION) -- --seeds 100 --jobs "$$(nproc)"
	$(TIMED) "planted bugs" 2 $(MAKE) --no-print-directory sim-bugs

last-release:
	$(TIMED) "last release" 10 scripts/released build

test-crates:
	$(TIMED) "doc tests" 2 cargo test --workspace --doc --quiet
	$(TIMED) "quick start" 4 scripts/quick-start
	$(TIMED) "packaged crates" 6 scripts/examples rust

test-packages:
	$(TIMED) "upgrade" 2 scripts/released test
	$(TIMED) "tour" 2 integration-tests/tour.sh
	$(TIMED) "power cuts" 2 integration-tests/power-cuts.sh
	$(TIMED) "packages" 2 scripts/dist
	$(TIMED) "installation" 1 integration-tests/dist.sh
	$(TIMED) "another distribution" 1 integration-tests/foreign-root.sh
	$(TIMED) "wheel" 1 scripts/test-wheel
	$(TIMED) "example for pytest" 1 scripts/examples pytest
	$(TIMED) "containers" 10 scripts/container-tests optional containers:: --skip containers::soak
	$(TIMED) "Kubernetes" 4 integration-tests/kubernetes/run
	$(TIMED) "examples with the image" 2 scripts/examples junit compose
	$(TIMED) "Testcontainers for Go, Python and Node" 2 scripts/examples go python node

test-kubernetes: setup images ## install, update and grow the Helm chart's variants on a Kubernetes in containers; needs Docker and micromamba
	integration-tests/kubernetes/run $(ARGS)

ecosystem: setup ## run Flink, Spark, Debezium, Sarama and kafkajs against a cluster in which a broker is killed; ARGS=flink for one
	integration-tests/ecosystem/run $(ARGS)

sim: tools ## simulate 2,000 clusters with faults, 60 s each; SEED=n replays one, ARGS=--verbose prints its events
	cargo run $(SIMULATION) -- $(if $(SEED),--seed $(SEED)) $(ARGS)

sim-bugs: tools ## plant one bug at a time, and check that the simulation catches it
	cargo run $(SIMULATION) -- --bugs

quick: setup ## build and run the README's program in Rust, outside of the workspace
	cargo build -p ottla-broker -p ottla
	scripts/quick-start

tour: setup ## write and read a text with every codec, with a kill -9 in between, by kcat and Python clients
	cargo build -p ottla-broker
	integration-tests/tour.sh

check: setup lints ## formatting, lints, generated files, house rules, manifests
	$(TIMED) "format" 1 cargo fmt --all --check
	$(TIMED) "format of Go" 1 diff /dev/null <(.venv/go/bin/gofmt -l integration-tests/{clients/go,ecosystem/sarama} examples/go 2>&1)
	CGO_ENABLED=0 $(TIMED) "lints of Go" 1 .venv/go/bin/go -C integration-tests/clients/go vet
	CGO_ENABLED=0 $(TIMED) "lints of the test with Sarama" 1 .venv/go/bin/go -C integration-tests/ecosystem/sarama vet
	CGO_ENABLED=0 $(TIMED) "lints of the example for Go" 1 .venv/go/bin/go -C examples/go vet
	$(TIMED) "lints of the job for Flink" 1 integration-tests/ecosystem/setup flink
	$(TIMED) "lints of the job for Spark" 1 integration-tests/ecosystem/setup spark
	$(TIMED) "Python" 1 scripts/check-python
	$(TIMED) "JavaScript" 1 scripts/check-javascript
	$(TIMED) "generated files" 1 cargo xtask gen --check
	$(TIMED) "public API" 1 cargo xtask api --check
	$(TIMED) "house rules" 1 cargo xtask tidy
	$(TIMED) "manifests" 1 scripts/check-deploy

# The part of `make check` that needs only Rust.
lints: tools
	$(TIMED) "lints" 12 cargo clippy --workspace --all-targets --quiet -- -D warnings
	$(TIMED) "lints of planted bugs" 1 cargo clippy -p ottla-storage -p ottla-cluster -p ottla-partition -p ottla-sim --features ottla-sim/planted-bugs --quiet -- -D warnings
	$(TIMED) "fuzz targets" 3 cargo check --locked --manifest-path fuzz/Cargo.toml --no-default-features --target-dir "$$(scripts/target-directory)" --quiet

fix: setup ## format, and apply the fixes that lints suggest
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged --quiet
	cargo fmt --all
	.venv/go/bin/gofmt -w integration-tests/{clients/go,ecosystem/sarama} examples/go
	scripts/check-python --fix
	scripts/check-javascript --fix

gen: tools ## write generated code and reference from protocol-spec, the listings of the crates' public API, docs/configuration.md, docs/metrics.md and deploy/kubernetes
	cargo xtask gen
	cargo xtask api
	page=$$(cargo run --quiet -p ottla-broker -- print-config-docs); printf '%s\n' "$$page" > docs/configuration.md
	page=$$(cargo run --quiet -p ottla-broker -- print-metrics-docs); printf '%s\n' "$$page" > docs/metrics.md
	scripts/manifests

bench: setup ## measure the programs of `make dist` beside Kafka and the limits of this machine, for docs/benchmarks.md and README.md
	programs=$${OTTLA_BIN:-$$(scripts/static)}; OTTLA_BIN=$$programs cargo bench -p ottla-integration-tests --bench figures -- $(ARGS)

fuzz: tools ## fuzz every decoder and parser for FUZZ_SECONDS each (default 60; needs a nightly compiler)
	scripts/fuzz

dist: tools ## write a tarball, a .deb, a wheel and their checksums to dist/; ARCH=aarch64 or x86_64 for another processor
	OTTLA_ARCH=$(ARCH) scripts/dist

images: tools ## build the images ottla-broker, ottla-coordinator and ottla (static binaries in empty images), and ottla-kafka, the substitute for Kafka's images
	OTTLA_ARCH=$(ARCH) scripts/images

faults: setup ## test clusters of containers that are killed, paused, disconnected, wiped and filled up; needs Docker
	scripts/container-tests wanted $(or $(ARGS),containers:: --skip containers::soak)

soak: setup ## test a cluster of containers under load with random faults for MINUTES=n (60); SEED=n repeats a run
	OTTLA_SOAK_MINUTES=$(or $(MINUTES),60) OTTLA_SOAK_SEED=$(or $(SEED),$$RANDOM) scripts/container-tests wanted containers::soak

cluster: tools ## run three coordinators and three brokers as processes, clients at 127.0.0.1:19092, 29092, 39092
	scripts/cluster start

cluster-stop: ## stop those processes in order; their data are kept in ./ottla-cluster
	scripts/cluster stop

cluster-up: tools ## run three coordinators and three brokers as containers, clients at 127.0.0.1:19092, 29092, 39092; SECURE=1 adds TLS, logins and access control until SECURE=0
	SECURE=$(SECURE) scripts/cluster-up

certificates: ## create an authority, and a certificate for each node of deploy/secure.yaml, in deploy/certificates
	scripts/certificates

cluster-down: ## remove those containers and keep their data: cluster-up goes on with them
	scripts/cluster-up down

cluster-delete: ## remove those containers AND ALL THEIR DATA
	scripts/cluster-up delete

setup: tools ## install what the tests need besides Rust: kcat, Chromium, and clients for Python, Java and Go, promtool, SeaweedFS and nextest in .venv
	@integration-tests/setup

tools: ; @scripts/tools

clean: ## remove build output and .venv
	cargo clean
	rm -rf .venv
