# Every target needs only Go, unless its comment lists other requirements.
GO      ?= go
BIN     := bin/holdfast

# Everything compiles with the flags of the release binary, and therefore shares its build cache.
export CGO_ENABLED := 0
export GOFLAGS := $(filter-out -trimpath,$(GOFLAGS)) -trimpath
export PATH := $(PATH):/usr/sbin:/sbin:$(CURDIR)/bin/conda/bin

# A developer's settings for a real cluster must not reach the commands that tests run.
unexport $(filter-out CONSUL_BIN,$(filter ETCD_% ETCDCTL_% CONSUL_% VAULT_% BAO_%,$(.VARIABLES))) \
	$(addprefix HOLDFAST_,ENDPOINTS CACERT CLIENT_CERT CLIENT_KEY JOIN BACKUP_CODE) KUBERNETES_SERVICE_HOST

# The vet target makes the vet pass of go test redundant. Tests that run whole members mostly wait
# for timers, so more of them run in parallel than a small machine has cores.
GOTEST := $(GO) test -vet=off -parallel 8 -timeout 30m

.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9-]*\):.*/\1/p' Makefile test/suites.mk)

##@ Build and run

# Only `make install` needs the licenses, but it may run without Go.
build: ## Build bin/holdfast
	$(GO) build -o $(BIN) ./cmd/holdfast
	-@GOOS= GOARCH= $(GO) -C tools run ./licenses -module .. $(abspath $(BIN)) >$(BIN).licenses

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
	$(GOTEST) -count=1 -run '^TestSchema' ./internal/cli/applycmd -rewrite
	$(GOTEST) -count=1 -run '^TestPage$$' ./internal/consul/consulconf ./internal/clients/doctor ./internal/base/layout ./internal/api/problem ./internal/store/caspace ./internal/server/failover -rewrite
	cd test && $(GOTEST) -count=1 -run 'Page$$' ./httpapi -rewrite
	cd test && $(GOTEST) -count=1 -run '^TestCopies' ./chart -rewrite
	$(GO) -C test build -o ../bin/verify ./verify && bin/verify -page

record-api: build ## Rewrite the recorded responses of the HTTP API, and its reference
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -run Response ./httpapi -rewrite
	cd test && $(GOTEST) -count=1 -skip Response ./httpapi -rewrite

clean: ## Remove bin and dist
	rm -rf bin dist

help: ## List the targets
	@awk -F ':.*## ' '/^##@ / { printf "%s%s:\n", groups++ ? "\n" : "", substr($$0, 5) } \
		/^[a-z0-9-]+:.*## / { printf "  %-18s %s\n", $$1, $$2 }' Makefile
	@printf '\nThe comments in the Makefile describe the settings. test/suites.mk has a target for each suite.\n'

##@ Checks

# The results in test/ depend on the binary, which Go's test cache does not track, so they need
# -count=1.
test: build ## Run the package tests and a short test of each mode
	$(GOTEST) -p 4 -short ./...
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 ./smoke

# Some suites compute and others wait, so JOBS of them run at a time (default 3).
PARALLEL = --no-print-directory --assume-old=build --keep-going --output-sync --jobs=$(or $(JOBS),3)

# The suites that wait start early, so that no core is idle at the end. Requires curl, openssl, swtpm
# and what test-console requires.
INTEGRATION := test-simulate-quick test-suites-quick test-console test-golden-quick test-tools
test-integration: build ## Run the console's tests and the short forms of most suites
	$(MAKE) $(PARALLEL) $(INTEGRATION)

# Requires curl, openssl, swtpm and the full git history.
EXTENDED := test-lifecycle-quick test-upgrade-quick test-slow test-conformance-quick test-conformance-consul-quick
test-extended: build ## Run the slow package tests, and the short compatibility suites
	$(MAKE) $(PARALLEL) $(EXTENDED)

# See docs/development/verify.md.
verify: $(if $(filter 1,$(LIST)),,build) ## Run every other suite (hours); takes ONLY, MINUTES and LIST=1
	@$(GO) -C test build -o ../bin/verify ./verify
	@bin/verify -only='$(ONLY)' -minutes='$(or $(MINUTES),0)' -jobs='$(or $(JOBS),1)' -short=$(or $(SHORT),0) -list=$(or $(LIST),0)

vet:
	.ci/each-module $(GO) vet

lint: vet ## Run vet, gofmt and staticcheck in every module
	@! gofmt -l .ci cmd internal test tools | grep -v /node_modules/ | sed "s/^/not gofmt'ed: /" | grep .
	GOBIN=$(CURDIR)/bin $(GO) -C tools install honnef.co/go/tools/cmd/staticcheck
	GOGC=400 GOMEMLIMIT=4GiB .ci/each-module $(CURDIR)/bin/staticcheck

vulncheck: build ## Check the binary against Go's vulnerability database
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 -mode binary $(BIN)

##@ Console

# These targets require Node.js 26 and npm. The tests and the screenshots also require Chromium in
# PATH (apt-get install chromium-headless-shell).
test/console/node_modules: test/console/package-lock.json
	cd test/console && npm ci --ignore-scripts --no-audit --no-fund

lint-console: test/console/node_modules ## Type-check and lint the JavaScript
	test/console/node_modules/.bin/tsc -p test/console
	test/console/node_modules/.bin/eslint --max-warnings 0 -c test/console/eslint.config.js internal/console test/console

# ONLY=keys runs test/console/keys.test.js.
test-console: build test/console/node_modules ## Test the console in headless Chromium
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node --test --test-concurrency=4 --test-reporter=spec $(or $(ONLY),*).test.js

# SCENE is demo (the default), empty, down or large. The demo scene also rewrites the README's
# images. The large scene stores a million keys and 100,000 certificates, and also compares the
# CPU time of pages with that on a small member.
screenshots: build test/console/node_modules ## Save every page of the console in bin/screenshots
	cd test/console && HOLDFAST_BIN=$(abspath $(BIN)) node screenshots.js $(or $(SCENE),demo) $(ONLY)

##@ Performance (use an idle machine)

# Both targets write their results to docs/reference/benchmarks.md. ROUNDS=N sets the number of
# rounds. ROWS=put-16k,idle only prints these workloads, and with WRITE=1 publishes their rounds.
# A name may contain *. BASELINE=PATH prints a comparison with another holdfast binary, and
# SERVERS=etcd-mtls,consul,baseline,holdfast selects the servers. CONFINE=1 runs the overload
# workloads with one CPU and 512 MiB for each member, and PROFILE=DIR saves their CPU profiles.
BENCH = cd test/bench && $(GO) run . -binary $(abspath $(BIN)) $(if $(ROUNDS),-rounds $(ROUNDS)) \
	$(if $(ROWS),-rows '$(ROWS)') $(if $(BASELINE),-baseline $(abspath $(BASELINE))) \
	$(if $(SERVERS),-servers $(SERVERS)) $(if $(CONFINE),-confine) $(if $(PROFILE),-profile $(abspath $(PROFILE))) \
	$(if $(if $(ROWS)$(BASELINE)$(SERVERS)$(CONFINE)$(PROFILE),$(WRITE),1),-write ../../docs/reference/benchmarks.md)

# Some workloads require Consul 1.7.3 or kube-apiserver on the PATH, or their absolute paths in
# CONSUL_BIN and KUBE_APISERVER.
bench: build ## Benchmark Holdfast against etcd and Consul (about 35 minutes)
	$(BENCH)

# KEYS is the size of the largest store (default 10000000). The Kubernetes mix runs for 2.2 times
# COMPACT_INTERVAL (default 5m) on each server.
bench-long: build ## Benchmark the Kubernetes mix and 10 million keys (about an hour)
	$(BENCH) -long $(if $(KEYS),-keys $(KEYS)) $(if $(COMPACT_INTERVAL),-compact-interval $(COMPACT_INTERVAL))

##@ Packaging

# Installs the binary, licenses, manual, man pages, completions and systemd units. Go is not required after
# `make build`, because root's PATH may not contain it.
install: $(if $(shell command -v $(GO)),build) ## Install under DESTDIR and PREFIX (default /usr/local)
	PREFIX=$(or $(PREFIX),/usr/local) DESTDIR=$(DESTDIR) tools/package/install $(BIN) $(BIN).licenses

# ARCH selects from amd64,arm64,darwin-arm64 (default: all). SIGNING_KEY=FILE signs the checksums.
package: ## Build deb, rpm, tar.gz, OCI and Helm packages in dist/
	cd tools/package && $(GO) run . build $(if $(filter command line,$(origin ARCH)),-arch $(ARCH)) $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY)))

# SIGNING_KEY=FILE names the signing key. SKIP_TESTS=1 skips the tests.
release: ## Check, test, package, sign and locally tag VERSION=x.y.z
	cd tools/package && $(GO) run . release $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY))) $(if $(SKIP_TESTS),-skip-tests) "$(VERSION)"

include test/suites.mk
