# Every target works on a fresh machine with Go; the ones that need more say so.
GO      ?= go
BIN     := bin/holdfast
CONFORM := cd test/compat/etcd && $(GO) run ./conformance -binary ../../../$(BIN)
CONSUL  := cd test/compat/consul && $(GO) run ./conformance -binary ../../../$(BIN)

.PHONY: help vet test-quick build run alerts generate test race lint guides conformance conformance-quick conformance-consul conformance-consul-quick conformance-k8s apiserver robustness robustness-quick steps s3 e2e house upgrade oracle oracle-etcd torture revocation lab scorecard scale simulate simulate-planted bench fuzz fuzz-seeds install package package-test release clean

# What CI runs is compiled like the shipped binary. Each other setting would compile every dependency again.
LIKE_BUILD := vet lint test test-quick test-lifecycle upgrade simulate conformance-quick conformance-consul-quick
$(LIKE_BUILD): export CGO_ENABLED := 0
$(LIKE_BUILD): export GOFLAGS := $(GOFLAGS) -trimpath

# The target vet has made go test's own vet pass redundant. Tests of whole members mostly wait for
# timers, so more of them run at once than a small machine has cores.
GOTEST := $(GO) test -vet=off -parallel 4 -timeout 30m

build: ## the binary, in bin/holdfast
	CGO_ENABLED=0 $(GO) build -trimpath -o $(BIN) ./cmd/holdfast

help: ## this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "%-25s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: build ## a secured server on an empty directory, shown at work; stays up until Ctrl-C
	$(BIN) demo

test-quick: ## the short tests of all packages of the product but internal/server/node, for use between edits
	$(GOTEST) -short $$($(GO) list ./... | grep -v '/internal/server/node$$')

# The results in the directory test depend on the binary, which Go's test cache does not see: -count=1.
test: vet build ## vet, the tests of all packages and the short end-to-end tests
	$(GOTEST) ./...
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short ./...
	cd test/compat/etcd && $(GOTEST) ./conformance
	cd test/compat/consul && $(GOTEST) ./conformance
	cd test/compat/robustness && $(GOTEST) .
	cd test/bench && $(GOTEST) .
	cd tools/package && $(GOTEST) .

vet: ## go vet, in every module that test and lint cover
	$(GO) vet ./...
	cd test && $(GO) vet ./...
	cd test/compat/etcd && $(GO) vet ./conformance
	cd test/compat/consul && $(GO) vet ./conformance
	cd test/compat/robustness && $(GO) vet .
	cd test/bench && $(GO) vet ./...
	cd tools/package && $(GO) vet .

race: ## the tests of the product's packages under the race detector
	$(GO) test -race ./...

generate: ## the Go code of .proto files; needs protoc (apt-get install protobuf-compiler)
	GOBIN=$(CURDIR)/bin $(GO) -C tools install tool
	cd internal/etcd/etcdapi/lockpb && $(GO) run imports.go > $(CURDIR)/bin/imports.pb
	cd internal/etcd/etcdapi/lockpb && PATH=$(CURDIR)/bin:$$PATH protoc -I. --descriptor_set_in=$(CURDIR)/bin/imports.pb \
		--go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. --grpc-gateway_out=paths=source_relative:. *.proto

lint: vet ## vet, gofmt and staticcheck
	@test -z "$$(gofmt -l cmd internal test tools)" || { echo "not gofmt'ed:"; gofmt -l cmd internal test tools; exit 1; }
	GOBIN=$(CURDIR)/bin $(GO) -C tools install honnef.co/go/tools/cmd/staticcheck
	bin/staticcheck ./...
	cd test && ../bin/staticcheck ./...
	cd test/compat/etcd && ../../../bin/staticcheck ./conformance
	cd test/compat/consul && ../../../bin/staticcheck ./conformance
	cd test/compat/robustness && ../../../bin/staticcheck .
	cd test/bench && ../../bin/staticcheck ./...
	cd tools/package && ../../bin/staticcheck .

conformance: build ## etcd's own suite, whole (about 17 minutes on 2 cores), and what its other one asks of snapshots
	$(CONFORM)
	$(CONFORM) -suite e2e -run '^(TestCtlV3(Auth)?Snapshot(JWT|Corrupt|StatusBeforeRestore|Version)?|TestCurlV3MaintenanceSnapshot)$$'

conformance-quick: build ## the part of it that CI runs (under 6 minutes)
	$(CONFORM) -minimal -run '^(TestKV.*|TestTxn.*|TestWatch.*|TestLease.*|TestMemberAdd|TestMemberRemove)$$'

conformance-consul: build ## the tests of Consul's own client, whole, and OpenTofu's consul backend
	$(CONSUL) -all
	$(CONSUL) -opentofu

conformance-consul-quick: build ## the part of them that CI runs: KV, sessions, locks, semaphores, transactions, status, events
	$(CONSUL)

conformance-k8s: build ## Kubernetes' own providers of encrypted values, its reader of EncryptionConfiguration, its client of KMS v2
	cd test/compat/k8s && HOLDFAST_BIN=$(abspath $(BIN)) $(GO) test -count=1 ./...

apiserver: build ## a real kube-apiserver, moved from etcd to Holdfast and back while its clients work; builds it from its Go module, once (many minutes)
	cd test/compat/apiserver && HOLDFAST_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 120m .

.PHONY: conformance-e2e conformance-k8s-storage kubernetes-load
conformance-e2e: build ## etcd's e2e suite, held against test/compat/etcd/e2e-failures.txt; JOBS tests at once (default 4), each in namespaces of its own; needs unshare, ip and curl
	$(CONFORM) -suite e2e -apart $(or $(JOBS),4)

conformance-k8s-storage: build ## Kubernetes' own tests of its storage, on Holdfast and on etcd
	cd test/compat/apiserver && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_STORAGE=1 $(GO) test -count=1 -timeout 60m -run '^TestStorage$$'

kubernetes-load: build ## a real kube-apiserver (KUBE_APISERVER, or built) under a large cluster's load, on Holdfast and on etcd, A B A B; settings in docs/compat/kubernetes.md (wants an idle machine)
	cd test/compat/apiserver && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_LOAD=1 $(GO) test -count=1 -timeout 120m -run '^TestLoad$$'

robustness: ## etcd's robustness suite: every scenario three times, with faults injected (about 15 minutes; more on a busy machine)
	cd test/compat/robustness && $(GO) run .

robustness-quick: ## two scenarios of it, once each
	cd test/compat/robustness && $(GO) run . -quick

steps: build ## backup, restore, import, joining and the replacement of a member, killed at their steps, which are the changes of files: every few, or all with STEPS=1. KILL=TestKilledJoin FIRST=117 goes on with one of them where a run ended
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_STEPS=$(STEPS) HOLDFAST_FIRST_STEP=$(FIRST) $(GO) test -count=1 -v -parallel 14 -timeout 300m -run '$(or $(KILL),TestKilled)' ./e2e

s3: build ## backups in a real S3 server, which is built from its Go module
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -run TestS3 ./e2e

alerts: build ## a cluster is broken under a real Prometheus (apt-get install prometheus), which has to say so
	promtool check rules deploy/prometheus/alerts.yaml
	cd deploy/prometheus && promtool test rules alerts_test.yaml
	cd test && $(GO) test -count=1 -v -timeout 20m -run 'TestAlerts$$' ./e2e

e2e: build ## end-to-end: guides' command lines, canary, bit flips
	cd test && $(GO) test -count=1 -v -timeout 30m ./e2e

guides: build ## follow every page of docs/guides, command by command, and compare what comes back (root for all of it)
	.ci/guides

house: build ## all data of all paths on three members, killed in the middle of each, HOUSE rounds (default 5, about 9 minutes)
	cd test && HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_HOUSE=$${HOUSE:-5} $(GO) test -count=1 -v -timeout 60m -run 'TestHouse$$' ./e2e

upgrade: ## members of each released version and today's in one cluster, there and back ROUNDS times (default 10, minutes), and what releases wrote
	cd test && HOLDFAST_UPGRADE=$${ROUNDS:-10} $(GO) test -count=1 -v -timeout 60m ./upgrade

oracle: build ## who may do what: CASES requests (default 100000) of every kind by every kind of caller, beside a naive model
	cd test && $(GO) run ./oracle -binary ../$(BIN) -cases $${CASES:-100000} -seed $${SEED:-1}

oracle-etcd: ## the same model and cases against the real etcd, built from its Go module
	cd test && $(GO) run ./oracle -against etcd -cases $${CASES:-100000} -seed $${SEED:-1}

torture: build ## kill -9 at random under load, 100 times on one member and on three
	cd test && HOLDFAST_TORTURE=1 $(GO) test -count=1 -v -timeout 60m -run TestKill ./e2e

revocation: build ## 200 live connections over three members, revoked 20 times: time to the last one cut
	cd test && HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_REVOCATION=1 $(GO) test -count=1 -v -timeout 30m -run 'TestRevocation$$' ./e2e

.PHONY: revocation-million cfssl
revocation-million: build ## 1,000 connections revoked 50 times, and puts while a list is signed, with REVOKED serial numbers (default a million); needs openssl
	cd test && HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_REVOKED=$(or $(REVOKED),1000000) $(GO) test -count=1 -v -timeout 60m -run 'TestRevocationMillion$$' ./e2e

cfssl: build ## the real cfssl as a client of a grant (apt-get install golang-cfssl curl)
	cd test && HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_CFSSL=1 $(GO) test -count=1 -v -run 'TestCFSSLClient$$' ./e2e

.PHONY: rotation docker hosts engine-tools
rotation: engine-tools build ## etcd, dockerd, nginx and kube-apiserver (in the PATH, or KUBE_APISERVER) through a rotation of the roots; ROUNDS rotations with kills (default 20)
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_ROTATION=$(or $(ROUNDS),20) $(GO) test -count=1 -v -timeout 60m -run '^Test(RootRotation|RotateAll|RotationKilled)$$' ./e2e

docker: engine-tools build ## real engines: the authorization plugin, the proxy, a swarm that moves to an authority and back
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 30m -run '^Test(Docker|Swarm)$$' ./e2e

hosts: engine-tools build ## kube-apiserver (in the PATH, or KUBE_APISERVER) with the KMS plugin and dockerd with its plugin through new members, a rotation and a failover; service account tokens
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_HOSTS=1 $(GO) test -count=1 -v -timeout 30m -run '^Test(RealHostsFollow|ServiceAccountToken)$$' ./e2e

engine-tools: # without them the tests would be skipped, and the target would pass
	@PATH=$$PATH:/usr/sbin:/sbin; dockerd --version && unshare --net --mount --pid --fork true || { echo "this needs root and dockerd: apt-get install docker.io"; exit 1; }

.PHONY: consul-servers
consul-servers: build ## three Consul servers are replaced one by one, three times over, dead or alive, under writes
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GO) test -count=1 -v -timeout 30m -run 'TestConsulServersReplaced$$' ./e2e

.PHONY: moving-in
moving-in: build ## authorities of easy-rsa and keytool, age, and an index of RECORDS lines (default 100000); needs Debian's easy-rsa, age, zstd and a JRE
	cd test && HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_MOVING_IN=$(or $(RECORDS),100000) $(GO) test -count=1 -v -timeout 60m -run 'TestMoveIn' ./e2e

scorecard: build ## the rows of docs/reference/reliability.md that have a test of their own, in full (hours); figures are appended to SCORECARD_RESULTS (default bin/scorecard.jsonl)
	cd test && SCORECARD=full SCORECARD_RESULTS=$${SCORECARD_RESULTS:-$(CURDIR)/bin/scorecard.jsonl} $(GO) test -count=1 -v -timeout 600m ./scorecard/...
	cd test && SCORECARD=full SCORECARD_RESULTS=$${SCORECARD_RESULTS:-$(CURDIR)/bin/scorecard.jsonl} HOLDFAST_BIN=$(CURDIR)/$(BIN) HOLDFAST_HOUSE=1 $(GO) test -count=1 -v -timeout 300m -run 'TestHouse$$|TestRow' ./e2e

.PHONY: soak
soak: build ## three members under a light load and a fault every 20 s, FOR a time (default 2h): nothing may grow; samples, profiles and logs in bin/soak
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_SOAK=$(or $(FOR),2h) HOLDFAST_SOAK_OUT=$(CURDIR)/bin/soak $(GO) test -count=1 -v -timeout 0 -run 'TestSoak$$' ./e2e

lab: ## real members under random faults, judged by what clients saw: ten minutes, root; LAB="-for 1h -members 5" for more
	cd test && $(GO) run ./lab $(LAB)

.PHONY: signing
signing: build ## CERTIFICATES (default 8000) signed and stored on one member and on three, and OCSP answers for them: how many a second (wants an idle machine)
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_SIGNING=$(or $(CERTIFICATES),8000) $(GO) test -count=1 -v -run 'TestSigningRate$$' ./e2e

scale: build ## a million keys: start, memory, disk, paged lists; and what an answer with 50 instances of a service costs
	cd test && HOLDFAST_SCALE=1 $(GO) test -count=1 -v -timeout 60m -run 'TestScale|TestCostOfDiscovery|TestLatencyUnderLoad' ./e2e

.PHONY: growth
growth: build ## start, memory, disk and CPU from 10,000 keys to KEYS (default 10 million, with 10 GB of disk), drawn into docs/reference/growth.svg; as many versions compacted under load
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_GROWTH=$(or $(KEYS),10000000) HOLDFAST_CHART=$(CURDIR)/docs/reference/growth.svg $(GO) test -count=1 -v -timeout 120m -run TestGrowth ./e2e

simulate: ## SEEDS simulated clusters (default 5000) from FIRST on (default 1) of 30 virtual minutes each, PROCS processes (default 2), MINUTES at most; FLIPS=1: bits of the members' states flip all the time
	cd test && $(if $(FLIPS),SIM_FLIPS=1) $(if $(MINUTES),SIM_MINUTES=$(MINUTES)) SIM_SEEDS=$(or $(SEEDS),5000) SIM_FIRST=$(or $(FIRST),1) SIM_PROCS=$(or $(PROCS),2) $(GO) test -count=1 -v -timeout 0 -run 'TestSeeds$$' ./simulation

simulate-planted: ## each planted bug is looked for among 200 seeds: it must be found
	cd test && SIM_PLANTED=1 $(GO) test -count=1 -v -timeout 0 -run 'TestPlantedSeeds$$' ./simulation

.PHONY: test-lifecycle test-lifecycle-planted
test-lifecycle: $(if $(HOLDFAST_BIN),,build) ## MODE=server|etcd|consul: SEEDS random sequences of operator commands and mishaps (default: every pair of steps) from FIRST on (default 1), for PROCS processors (default 2), MINUTES at most; PLAN='STEP …' runs one sequence
	mkdir -p bin
	cd test && HOLDFAST_BIN=$(abspath $(or $(HOLDFAST_BIN),$(BIN))) LIFECYCLE_MODE=$(or $(MODE),server) LIFECYCLE_SEEDS=$(SEEDS) LIFECYCLE_FIRST=$(FIRST) LIFECYCLE_PROCS=$(PROCS) LIFECYCLE_MINUTES=$(MINUTES) LIFECYCLE_PLAN='$(PLAN)' LIFECYCLE_OUT=$(CURDIR)/bin $(GO) test -count=1 -v -timeout 0 -run 'TestSeeds$$' ./lifecycle

test-lifecycle-planted: ## six fixes are reverted in a laboratory build, one at a time: a seed of test-lifecycle must find each
	cd test && LIFECYCLE_PLANTED=1 $(GO) test -count=1 -v -parallel 6 -timeout 0 -run 'TestPlanted$$' ./lifecycle

bench: build ## Holdfast beside etcd 3.7.3 and an empty server, A B A B, same load, into docs/reference/benchmarks.md (about 25 minutes; wants an idle machine)
	cd test/bench && $(GO) run . -binary ../../$(BIN) -write ../../docs/reference/benchmarks.md

fuzz: ## every fuzz target for FUZZTIME (default 30s), two at once, with a table; FUZZ=pattern for some, RESUME=1 to go on
	.ci/fuzz

fuzz-seeds: ## seeds and corpora of all fuzz targets, and whether each decoder is run by them
	.ci/fuzz -seeds

install: $(if $(shell command -v $(GO)),build) ## below DESTDIR and PREFIX (default /usr/local): binary, man pages, completions, unit; root's PATH may lack Go if `make build` was run before
	PREFIX=$(or $(PREFIX),/usr/local) DESTDIR=$(DESTDIR) tools/package/install $(BIN)

package: ## deb, rpm, tar.gz and OCI image for amd64 and arm64 in dist/; SIGNING_KEY=FILE signs their checksums
	cd tools/package && $(GO) run . build $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY)))

package-test: ## installs each package into a clean root and uses it there, with systemd where the machine allows it; Debian, root
	tools/package/try

release: ## checks, tests, packages, signature and a local tag of VERSION=x.y.z; SIGNING_KEY=FILE, SKIP_TESTS=1 leaves the tests out
	cd tools/package && $(GO) run . release $(if $(SIGNING_KEY),-key $(abspath $(SIGNING_KEY))) $(if $(SKIP_TESTS),-skip-tests) "$(VERSION)"

clean: ## remove bin and dist
	rm -rf bin dist
