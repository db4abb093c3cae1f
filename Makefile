# Every target needs only Go, unless its comment lists other requirements.
GO      ?= go
BIN     := bin/holdfast
CONFORM := cd test/compat/etcd && $(GO) run ./conformance -binary ../../../$(BIN)
CONSUL  := cd test/compat/consul && $(GO) run ./conformance -binary ../../../$(BIN)

# These targets are named test-NAME. The plain NAME is an alias, defined at the end of this file.
ALIASES := race conformance conformance-quick conformance-e2e conformance-consul \
	conformance-consul-quick conformance-k8s conformance-k8s-storage apiserver robustness \
	robustness-quick e2e guides upgrade s3 alerts consul-servers oracle oracle-etcd oracle-consul \
	revocation revocation-million cfssl moving-in rotation docker hosts house torture steps lab simulate \
	simulate-planted scorecard soak kubernetes-load scale growth signing

.PHONY: build run generate docs clean help vet lint test-quick test test-fips engine-tools \
	test-lifecycle test-lifecycle-planted fuzz fuzz-seeds bench bench-long install package release \
	package-test test-package test-image test-consul-clients test-tls-migration test-keys test-full-disk lint-console \
	test-console test-migration screenshots $(ALIASES) $(ALIASES:%=test-%)

# These targets compile with the flags of the release binary, so that they share its build cache.
LIKE_BUILD := test-migration test-full-disk docs vet lint test test-quick test-lifecycle test-upgrade test-simulate \
	test-conformance-quick test-conformance-consul-quick test-consul-clients test-tls-migration
$(LIKE_BUILD): export CGO_ENABLED := 0
$(LIKE_BUILD): export GOFLAGS := $(GOFLAGS) -trimpath

# The vet target makes the vet pass of go test redundant. Tests that run whole members mostly wait
# for timers, so more of them run in parallel than a small machine has cores.
GOTEST := $(GO) test -vet=off -parallel 4 -timeout 30m

##@ Build and run

build: ## Build bin/holdfast
	CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN) ./cmd/holdfast

run: build ## Start a secured demo server; stop it with Ctrl-C
	$(BIN) demo

# Requires protoc (apt-get install protobuf-compiler).
generate: ## Generate Go code from the .proto files
	GOBIN=$(CURDIR)/bin $(GO) -C tools install tool
	cd internal/etcd/etcdapi/lockpb && $(GO) run imports.go > $(CURDIR)/bin/imports.pb
	cd internal/etcd/etcdapi/lockpb && PATH=$(CURDIR)/bin:$$PATH protoc -I. --descriptor_set_in=$(CURDIR)/bin/imports.pb \
		--go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. --grpc-gateway_out=paths=source_relative:. *.proto

docs: ## Rewrite the generated documentation pages
	$(GOTEST) -count=1 -run '^Test(Commands|Configuration)Page$$' ./internal/cli -rewrite
	$(GOTEST) -count=1 -run '^TestFlagsPage$$' ./internal/etcd/etcdflags -rewrite
	$(GOTEST) -count=1 -run '^TestPage$$' ./internal/consul/consulconf ./internal/clients/doctor -rewrite

clean: ## Remove bin and dist
	rm -rf bin dist

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  %-30s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@printf '\nThe comments in the Makefile describe the settings and requirements of each target.\n'

##@ Everyday checks

vet: ## Run go vet in every module that test and lint cover
	$(GO) vet ./...
	cd test && $(GO) vet ./...
	cd test/compat/etcd && $(GO) vet ./conformance
	cd test/compat/consul && $(GO) vet ./conformance
	cd test/compat/robustness && $(GO) vet .
	cd test/bench && $(GO) vet ./...
	cd tools/package && $(GO) vet .

lint: vet ## Run vet, gofmt and staticcheck
	@! gofmt -l cmd internal test tools | grep -v /node_modules/ | sed "s/^/not gofmt'ed: /" | grep .
	GOBIN=$(CURDIR)/bin $(GO) -C tools install honnef.co/go/tools/cmd/staticcheck
	bin/staticcheck ./...
	cd test && ../bin/staticcheck ./...
	cd test/compat/etcd && ../../../bin/staticcheck ./conformance
	cd test/compat/consul && ../../../bin/staticcheck ./conformance
	cd test/compat/robustness && ../../../bin/staticcheck .
	cd test/bench && ../../bin/staticcheck ./...
	cd tools/package && ../../bin/staticcheck .

test-quick: ## Run the short package tests, except internal/server/node
	$(GOTEST) -short $$($(GO) list ./... | grep -v '/internal/server/node$$')

# The results in test/ depend on the binary, which Go's test cache does not track, so they need
# -count=1.
test: vet build ## Run vet, all package tests and the short end-to-end tests
	$(GOTEST) ./...
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short ./...
	cd test/compat/etcd && $(GOTEST) ./conformance
	cd test/compat/consul && $(GOTEST) ./conformance
	cd test/compat/robustness && $(GOTEST) .
	cd test/bench && $(GOTEST) .
	cd tools/package && $(GOTEST) .

test-fips: export GODEBUG := fips140=on
test-fips: test ## Run make test in Go's FIPS 140-3 mode

test-race: ## Run the package tests with the race detector
	$(GO) test -race ./...

##@ Console

# These targets require Node.js 20 and npm. The tests and the screenshots also require Chromium in
# PATH (apt-get install chromium).
test/console/node_modules: test/console/package-lock.json
	cd test/console && npm ci --ignore-scripts --no-audit --no-fund

lint-console: test/console/node_modules ## Type-check and lint the JavaScript
	test/console/node_modules/.bin/tsc -p test/console
	test/console/node_modules/.bin/eslint --max-warnings 0 -c test/console/eslint.config.js internal/console test/console

# ONLY=keys runs test/console/keys.test.js.
test-console: build test/console/node_modules ## Test the console in headless Chromium
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node --test --test-concurrency=2 --test-reporter=spec $(or $(ONLY),*).test.js

# SCENE is demo (the default), empty, down or large. The demo scene also rewrites the README's
# image. The large scene stores a million keys and 100,000 certificates, and also compares the
# CPU time of pages with that on a small member.
screenshots: build test/console/node_modules ## Save every page of the console in bin/screenshots
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node screenshots.js $(or $(SCENE),demo) $(ONLY)

##@ Performance (use an idle machine)

# Both targets write their results to docs/reference/benchmarks.md. ROUNDS=N runs every workload N
# times, without a time limit. ROWS=put-16k,idle runs only these workloads and prints the results.
BENCH = cd test/bench && $(GO) run . -binary $(abspath $(BIN)) $(if $(ROUNDS),-rounds $(ROUNDS)) \
	$(if $(ROWS),-rows $(ROWS),-write ../../docs/reference/benchmarks.md)

# The Consul workloads require Consul 1.7.3 on the PATH, or its absolute path in CONSUL_BIN.
bench: build ## Benchmark Holdfast against etcd and Consul (about 10 minutes)
	$(BENCH)

# KEYS is the size of the large store (default 10000000). The Kubernetes mix runs for 2.2 times
# COMPACT_INTERVAL (default 5m) on each of three servers.
bench-long: build ## Benchmark the Kubernetes mix and 10 million keys (about an hour)
	$(BENCH) -long $(if $(KEYS),-keys $(KEYS)) $(if $(COMPACT_INTERVAL),-compact-interval $(COMPACT_INTERVAL))

##@ Packaging

# Installs the binary, man pages, completions and systemd unit. Go is not required after `make
# build`, because root's PATH may not contain it.
install: $(if $(shell command -v $(GO)),build) ## Install under DESTDIR and PREFIX (default /usr/local)
	PREFIX=$(or $(PREFIX),/usr/local) DESTDIR=$(DESTDIR) tools/package/install $(BIN)

# Builds for amd64 and arm64. SIGNING_KEY=FILE signs the checksums.
package: ## Build deb, rpm, tar.gz and OCI packages in dist/
	cd tools/package && $(GO) run . build $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY)))

# SIGNING_KEY=FILE names the signing key. SKIP_TESTS=1 skips the tests.
release: ## Check, test, package, sign and locally tag VERSION=x.y.z
	cd tools/package && $(GO) run . release $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY))) $(if $(SKIP_TESTS),-skip-tests) "$(VERSION)"

# The previous names of the test targets.
$(ALIASES): %: test-%
package-test: test-package

include test/suites.mk
