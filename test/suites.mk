# The suites of `make test-integration`, `make test-extended` and `make verify`. Run these
# targets from the root of the repository. test/verify/suites.go assigns each suite to a tier and
# lists the programs that it needs.

CONFORM := cd test/compat/etcd && $(GO) run ./conformance -binary ../../../$(BIN)
CONSUL  := cd test/compat/consul && $(GO) run ./conformance -binary ../../../$(BIN)

# SUITE runs tests against the binary. `make verify` needs -v to see which tests were skipped.
SUITE = HOLDFAST_BIN=$(abspath $(or $(HOLDFAST_BIN),$(BIN))) $(GO) test -vet=off -count=1 -v -timeout 30m

##@ Package tests, and the short forms of other suites

test-slow: ## Run the package tests that `make test` skips or shortens
	tests=$$(.ci/slow-tests) && $(GOTEST) -count=1 $$tests

test-suites-quick: build ## Run the short tests of the suites in test/
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short $$($(GO) list ./... | grep -Ev '/(smoke|simulation|upgrade)$$')

test-golden-quick: build ## Open the files that each release wrote
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short -run '^TestGolden' ./upgrade

test-upgrade-quick: build ## Upgrade, downgrade and fail over with the last release
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short -skip '^TestGolden' ./upgrade

test-simulate-quick: ## Run the tests of the simulation, with 12 seeds
	cd test && $(GOTEST) -timeout 80m -count=1 -short ./simulation

# Each release costs a build, and test-upgrade-quick already needs the last one.
test-lifecycle-quick: export LIFECYCLE_RELEASE := 22739537
test-lifecycle-quick: export HOLDFAST_BIN := $(abspath $(BIN))
test-lifecycle-quick: build ## Run a few lifecycle sequences in each mode
	$(MAKE) test-lifecycle FIRST=3 SEEDS=2
	$(MAKE) test-lifecycle MODE=etcd PLAN='3: etcd: swap-lagging snapshot restore-member-dir remove-and-add fleet'
	$(MAKE) test-lifecycle MODE=consul PLAN='replace-dead leave-and-return peers-json fleet'

test-tools: ## Test the tools, and the runners of other projects' suites
	$(GOTEST) -tags laboratory ./internal/base/faultinject
	cd test/compat/etcd && $(GOTEST) ./conformance
	cd test/compat/consul && $(GOTEST) ./conformance
	cd test/compat/robustness && $(GOTEST) .
	cd test/bench && $(GOTEST) .
	cd tools && $(GOTEST) ./...
	cd tools/package && $(GOTEST) .

# The race detector needs its own build of every package, so the CI workflow runs this target in a
# separate job. Pebble is very slow under it, so the tests with large values and of backups are left
# to test-race.
CONCURRENT := api/hostcert base/budget base/turns clients/certagent clients/proxy consul/agent consul/agentapi consul/gossipkeys \
	etcd/etcdapi security/authn store/core store/replica store/watch
test-race-quick: ## Run the short tests of the concurrent packages with the race detector
	CGO_ENABLED=1 $(GOTEST) -race -short -parallel 3 -skip 'Large|PageEnds|KeptAnswers' $(CONCURRENT:%=./internal/%)

test-race: ## Run all package tests with the race detector
	CGO_ENABLED=1 $(GOTEST) -race -count=1 -v -parallel 4 -timeout 90m ./...

test-fips: export GODEBUG := fips140=on
test-fips: build ## Run all package tests and the short end-to-end tests in FIPS 140-3 mode
	$(GOTEST) -count=1 -v ./...
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) $(GOTEST) -count=1 -short ./smoke ./e2e ./upgrade

##@ Compatibility tests

test-conformance: build ## Run etcd's test suite and snapshot tests (about 17 minutes)
	$(CONFORM)
	$(CONFORM) -suite e2e -run '^(TestCtlV3(Auth)?Snapshot(JWT|Corrupt|StatusBeforeRestore)?|TestCurlV3MaintenanceSnapshot)$$'

test-conformance-quick: build ## Run the part of etcd's suite that CI runs (under 6 minutes)
	$(CONFORM) -minimal -run '^(TestKV.*|TestTxn.*|TestWatch.*|TestLease.*|TestMemberAdd|TestMemberRemove)$$'

# Compares the results with test/compat/etcd/e2e-failures.txt. Each test runs in its own namespaces.
# Requires unshare, ip and curl.
test-conformance-e2e: build ## Run etcd's e2e suite, JOBS tests at a time (default 4)
	$(CONFORM) -suite e2e -apart $(or $(JOBS),4)

test-conformance-consul: build ## Run Consul's client tests and OpenTofu's consul backend
	$(CONSUL) -all
	$(CONSUL) -opentofu

# Covers KV, sessions, locks, semaphores, transactions, status and events.
test-conformance-consul-quick: build ## Run the Consul client tests that CI runs
	$(CONSUL)

# Builds consul-template from its Go module. Requires OpenTofu's tofu in PATH, and Debian's patroni,
# postgresql and python3-consul.
test-consul-clients: build ## Run real Consul clients with least-privilege ACL tokens
	GOBIN=$(CURDIR)/bin $(GO) -C test/compat/consul/template install tool
	cd test && PATH=$(CURDIR)/bin:$$PATH HOLDFAST_CLIENTS=1 $(SUITE) -parallel 4 -run '^TestPolicies$$' ./clients

# Requires Consul 1.7.3, which conda-forge provides, on the PATH or its absolute path in CONSUL_BIN.
test-consul-migration: build ## Migrate five Consul agents by the guide, and roll back
	cd test && HOLDFAST_MIGRATE_FROM=$${CONSUL_BIN:-consul} $(SUITE) -parallel 4 -run '^TestConsulMigration$$' ./clients

test-conformance-k8s: build ## Test encryption and KMS v2 against Kubernetes' packages
	cd test/compat/k8s && $(SUITE) ./...

test-conformance-k8s-storage: build ## Run Kubernetes' storage tests on Holdfast and on etcd
	cd test/compat/apiserver && HOLDFAST_STORAGE=1 $(SUITE) -timeout 60m -run '^TestStorage$$'

# Requires root. Builds Kubernetes, which takes many minutes.
test-apiserver: build ## Migrate a running kube-apiserver, and retire its KMS keys
	cd test/compat/apiserver && $(SUITE) -timeout 120m -skip '^Test(Storage|Load)$$' .

# Builds oapi-codegen from its Go module. Requires curl and openssl.
test-openapi: build ## Issue and revoke a certificate with a generated client, and with curl
	cd test/compat/openapi && trap 'rm -f generated.go' EXIT && \
		$(GO) tool oapi-codegen -generate types,client -package openapi -o generated.go ../../../docs/reference/openapi.yaml && \
		$(SUITE) -tags openapi .

# Runs every scenario RUNS times (default 3) with fault injection.
test-robustness: ## Run etcd's robustness suite (15 to 30 minutes)
	cd test/compat/robustness && $(GO) run . -runs $(or $(RUNS),3)

test-robustness-mixed: ## Run its scenarios for three members, with one member of the last release
	cd test/compat/robustness && $(GO) run . -mixed 22739537 -runs $(or $(RUNS),3)

test-robustness-quick: ## Run two scenarios of the robustness suite once
	cd test/compat/robustness && $(GO) run . -quick

##@ End-to-end tests

# Each target that runs test/e2e selects its tests by a prefix that no other target uses.
# test-suites-quick runs the remaining tests, which -short does not affect. FLIPS is the number of
# corrupted positions (default 60 on one member, and 12 in a cluster).
test-e2e: build ## Compare and exchange data with etcd, corrupt files, lose all disks, and run the demo
	cd test && $(if $(FLIPS),HOLDFAST_FLIPS=$(FLIPS)) $(SUITE) -parallel 2 -run '^Test(Etcd|Corruption|Demo|InitCluster|Datacenter)' ./e2e

# Some commands require root, and are skipped otherwise.
test-guides: build ## Run the commands in the tutorials and check their output
	.ci/guides

# Mixes each released version with the current code, and opens the files that releases wrote.
test-upgrade: build ## Upgrade and downgrade clusters ROUNDS times (default 10)
	cd test && HOLDFAST_UPGRADE=$${ROUNDS:-10} $(SUITE) -timeout 60m ./upgrade

# Builds etcd 3.5 to 3.7 from their Go modules into RELEASES. Requires etcd and etcdctl 3.4 in ETCD34
# (default /usr/bin), PostgreSQL, python3-etcd, and Patroni 4.0.6 or later. ONLY=InPlace/3.5.16
# selects tests.
RELEASES ?= bin/etcd-releases
test-migration: $(if $(HOLDFAST_BIN),,build) ## Migrate from five etcd releases and roll back
	GO=$(GO) test/compat/etcd-releases/build $(RELEASES)
	cd test && HOLDFAST_ETCD_RELEASES=$(abspath $(RELEASES)) $(SUITE) -parallel 4 -timeout 60m -run '^Test(Migration|KubeadmRestore)$(ONLY)' ./e2e

# Builds the server from its Go module. Also requires what test-console requires.
test-s3: build test/console/node_modules ## Test backups against a real S3 server
	$(GO) -C test/compat/s3 build -o $(CURDIR)/bin/versitygw github.com/versity/versitygw/cmd/versitygw
	cd test && VERSITYGW=$(CURDIR)/bin/versitygw $(SUITE) -run '^TestS3' ./e2e
	cd test/console && VERSITYGW=$(CURDIR)/bin/versitygw HOLDFAST_BIN=$(abspath $(BIN)) node --test --test-reporter=spec verdicts.test.js
	VERSITYGW=$(CURDIR)/bin/versitygw $(GO) test -count=1 -v -timeout 60m -run '^TestS3' ./internal/backup

# Requires Prometheus (apt-get install prometheus).
test-alerts: build ## Check that Prometheus raises alerts for a broken cluster
	promtool check rules deploy/prometheus/alerts.yaml
	cd deploy/prometheus && promtool test rules alerts_test.yaml alerts_days_test.yaml
	cd test && $(SUITE) -run '^TestAlerts' ./e2e

# Replaces both running and failed servers, in three rounds.
test-consul-servers: build ## Replace three Consul servers one by one during writes
	cd test && $(SUITE) -run '^TestConsulServers' ./e2e

# Requires tcpdump and permission to capture on the loopback interface. The capture is restricted to
# the test's own ports.
test-tls-migration: ## Move five Consul agents to TLS under load, and inspect their packets
	HOLDFAST_CAPTURE=1 $(SUITE) -run 'TestMigrateUnderLoad$$' ./internal/cli/consulcmd

# Sends CASES requests (default 100000) of every kind from every kind of caller, generated from
# SEED. WORLDS selects server configurations; see docs/development/oracle.md.
test-oracle: build ## Check authorization against a model
	cd test && $(GO) run ./oracle -binary ../$(BIN) -cases $${CASES:-100000} -seed $${SEED:-1} -world "$$WORLDS"

# Builds etcd from its Go module.
test-oracle-etcd: ## Check etcd against the same authorization model
	cd test && $(GO) run ./oracle -against etcd -cases $${CASES:-100000} -seed $${SEED:-1} -world "$$WORLDS"

# Requires Consul 1.7.3 on the PATH, or its path in CONSUL_BIN.
test-oracle-consul: ## Check Consul against the same model of ACLs
	cd test && $(GO) run ./oracle -against consul -consul "$${CONSUL_BIN:-consul}" -cases $${CASES:-100000} -seed $${SEED:-1} -world "$$WORLDS"

##@ Certificate and key tests

# Revokes 200 connections 20 times. Then imports a CRL of REVOKED entries (default a million), and
# revokes 1,000 connections 50 times. Requires openssl.
test-revocation: build ## Measure how fast a revocation closes connections
	cd test && HOLDFAST_REVOCATION=1 HOLDFAST_REVOKED=$(or $(REVOKED),1000000) $(SUITE) -timeout 90m -run '^TestRevocation' ./e2e

# Imports a CRL of REVOKED entries (default a million). Requires openssl.
test-large-crl: build ## Measure puts, and revocations at the proxy, while a large CRL is signed
	cd test && HOLDFAST_REVOKED=$(or $(REVOKED),1000000) $(SUITE) -timeout 90m -run '^TestLargeCRL' ./e2e

# Builds step and go-discover from their Go modules. Requires root, certbot, lego, caddy, strongSwan's
# pki, node, pwsh and jq.
test-programs: build ## Run real ACME, EST and HTTP clients, and cloud auto-join
	GOBIN=$(CURDIR)/bin $(GO) -C test/compat/programs install tool
	cd test && PATH=$(CURDIR)/bin:$$PATH $(GO) run ./guides -binary $(abspath $(BIN)) guides/testdata/*.md

# Requires root. The build tag keeps Kubernetes' packages out of `make lint`.
test-cert-manager: build ## Order certificates with cert-manager's ACME client and CSRs
	cd test/compat/certmanager && $(GO) vet -tags certmanager . && $(SUITE) -tags certmanager .

# Downloads the Go clients. Requires Debian's python3-etcd3 and python3-consul.
test-applications: build ## Run the Go and Python programs of docs/start/applications.md
	cd test && HOLDFAST_APPLICATIONS=1 $(SUITE) -run '^TestApplicationPage' ./e2e

# Builds consul-template and etcdctl. Requires root, and the programs that `make verify LIST=1
# ONLY=recipes` names. ONLY='Vault|Nomad' selects recipes.
test-recipes: build ## Run each program of docs/start/recipes.md through a failover and a renewal
	GOBIN=$(CURDIR)/bin/recipes $(GO) -C test/compat/consul/template install tool
	$(GO) -C test/compat/etcd build -o $(CURDIR)/bin/recipes/etcdctl go.etcd.io/etcd/etcdctl/v3
	cd test && PATH=$(CURDIR)/bin/recipes:$(CURDIR)/bin/conda/bin:$$PATH HOLDFAST_RECIPES=1 $(SUITE) -parallel 3 -run '^TestRecipes$$/($(ONLY))' ./clients

# Requires cfssl and curl (apt-get install golang-cfssl curl).
test-cfssl: build ## Test the real cfssl as a client of a grant
	cd test && HOLDFAST_CFSSL=1 $(SUITE) -run '^TestCFSSL' ./e2e

# Also tests age and an index of RECORDS lines (default 100000). Requires Debian's easy-rsa, age,
# zstd and a JRE.
test-moving-in: build ## Import CAs from easy-rsa and keytool
	cd test && HOLDFAST_MOVING_IN=$(or $(RECORDS),100000) $(SUITE) -timeout 60m -run '^TestCAImport' ./e2e

# Also kills members during ROUNDS rotations (default 20). Builds kube-apiserver unless
# KUBE_APISERVER has its path.
test-rotation: engine-tools build ## Rotate root CAs under etcd, dockerd, nginx and kube-apiserver
	cd test && HOLDFAST_ROTATION=$(or $(ROUNDS),20) $(SUITE) -timeout 60m -run '^TestRotation' ./e2e

# Kills a member before every file operation of each rotation; STEPS=5 kills before every fifth.
# ONLY=Killed/kek FIRST=40 resumes one test at a given step. Requires swtpm in PATH or in SWTPM.
test-keys: build ## Test key rotation with crashes, and key providers with outages
	cd test && HOLDFAST_KEYS=1 HOLDFAST_STEPS=$(STEPS) HOLDFAST_FIRST_STEP=$(FIRST) $(SUITE) -parallel 4 -timeout 120m -run '^TestKeys$(ONLY)' ./e2e

# Requires vault in PATH, or its path in VAULT.
test-vault: build ## Test Vault's transit engine as a key provider with outages
	cd test && HOLDFAST_VAULT=1 $(SUITE) -run '^TestVault' ./e2e
	$(SUITE) -run '^TestVault' ./internal/security/keyprovider

# Requires aws-encryption-provider in PATH, or its absolute path in AWS_ENCRYPTION_PROVIDER. The
# plugin talks only to a mock of AWS KMS on the loopback interface.
test-aws-kms: build ## Rotate keys behind the real AWS KMS plugin
	cd test && HOLDFAST_AWS_KMS=1 $(SUITE) -parallel 4 -run '^TestAWS' ./e2e

# Requires root on Linux, and 3 GiB of memory. ONLY=Repair selects one writer.
test-full-disk: build ## Run each background writer on a nearly full volume
	cd test && HOLDFAST_FULL_DISK=1 $(SUITE) -exec 'unshare --mount' -parallel 2 -timeout 60m -run '^TestSmallVolume$(ONLY)' ./e2e

test-docker: engine-tools build ## Test the Docker plugin, the proxy and Swarm with real engines
	cd test && $(SUITE) -run '^TestDocker' ./e2e

# Covers new members, a rotation, a failover, renewals and service account tokens. Requires nginx.
# Builds kube-apiserver unless KUBE_APISERVER has its path.
test-hosts: engine-tools build ## Test the KMS and Docker plugins through cluster changes
	cd test && HOLDFAST_HOSTS=1 $(SUITE) -run '^TestRealHosts' ./e2e

# Steps the laboratory clock under running programs. Requires openssl.
test-decade: ## Run a new and a released cluster for ten years (about 15 minutes)
	cd test && HOLDFAST_DECADE=1 $(SUITE) -timeout 60m -parallel 2 -run '^TestDecade' ./e2e

# Fails if dockerd cannot run. Otherwise the tests that need it would be skipped and appear to pass.
engine-tools:
	@dockerd --version && unshare --net --mount --pid --fork true || { echo "this needs root and dockerd: apt-get install docker.io"; exit 1; }

##@ Fault tests

# Runs ROUNDS rounds (default 5) on three members; HOUSE is another name for ROUNDS. Then searches
# files and logs for secrets, and as root also the packets on the members' ports.
test-all-apis: build ## Kill members while every API is in use (about 9 minutes)
	cd test && HOLDFAST_ROUNDS=$(or $(ROUNDS),$(HOUSE),5) $(SUITE) -timeout 60m -run '^TestAllAPIs' ./e2e

# Kills members at random, and during startup, compactions and snapshots, and pauses the leader.
# TORTURE=short injects only a few faults of each kind.
test-torture: build ## Kill and pause members hundreds of times under load
	cd test && HOLDFAST_TORTURE=$(if $(filter short,$(TORTURE)),,1) $(SUITE) -timeout 60m -run '^TestTorture' ./e2e

# A step is a change to a file. By default, the tests kill at every few steps; STEPS=1 kills at
# every step. KILL=TestKilledJoin FIRST=117 resumes one test at a given step.
test-steps: build ## Kill backup, restore, import, join and replacement midway
	cd test && HOLDFAST_STEPS=$(STEPS) HOLDFAST_FIRST_STEP=$(FIRST) $(SUITE) -parallel 14 -timeout 300m -run '$(or $(KILL),^TestKilled)' ./e2e

# SEEDS (default 1000) families, beginning with SEED.
test-restore-model: ## Check restores of generated families of clusters against a model
	$(GOTEST) -count=1 -v -run '^TestModel$$' ./internal/server/rebuild -seeds $(or $(SEEDS),1000) -first-seed $(or $(SEED),0)

# Checks the history that clients observed. LAB passes options, such as LAB="-for 1h -members 5".
test-lab: ## Inject random faults into real members (10 minutes, as root)
	cd test && $(GO) run ./lab $(LAB)

test-lab-mixed: ## Run test-lab on a cluster that is mixed with the last release
	cd test && $(GO) run ./lab -server mixed $(LAB)

test-lab-sites: ## Run test-lab on seven members in three distant sites, and on etcd
	cd test && $(GO) run ./lab -members 7 -sites 3 -server holdfast,etcd -faults site-,kill-,restart,transfer $(LAB)

# Each of the CYCLES (default 1) takes about 80 s.
test-lab-elections: ## Compare the elections under link faults with those of preview 3
	cd test && $(GO) run ./lab -elections $(or $(CYCLES),1) -seed 1 $(LAB)

# Kills the emulator KILLS times (default 20) on each file system. ONLY=Clock selects one test, and
# ROOTS=DIR keeps the guest's Debian root. Requires Debian on amd64, root, FUSE and qemu-system-x86.
test-kernel: ## Cut the power and step the clock of a real kernel in an emulator
	guest=$$(mktemp -d) && trap 'rm -rf --one-file-system $$guest' EXIT && \
		$(GO) -C tools/package run . build -arch amd64 -dist $$guest/dist && \
		unshare --mount test/kernel/image $$guest/dist/*.deb $$guest && cd test && \
		HOLDFAST_GUEST=$$guest HOLDFAST_KILLS=$(or $(KILLS),20) $(SUITE) -exec 'unshare --mount' -parallel 3 -timeout 120m -run '^Test$(ONLY)' ./kernel

# Each cluster runs for 30 virtual minutes. FIRST is the first seed (default 1), PROCS is the number
# of processes (default 2), and MINUTES limits the run time. FLIPS=1 continuously flips bits in the
# members' state.
test-simulate: ## Simulate SEEDS clusters (default 5000)
	cd test && $(if $(FLIPS),SIM_FLIPS=1) $(if $(MINUTES),SIM_MINUTES=$(MINUTES)) SIM_SEEDS=$(or $(SEEDS),5000) SIM_FIRST=$(or $(FIRST),1) SIM_PROCS=$(or $(PROCS),2) $(SUITE) -timeout 0 -run 'TestSeeds$$' ./simulation

test-simulate-planted: ## Check that 200 simulation seeds find each planted bug
	cd test && SIM_PLANTED=1 $(SUITE) -timeout 0 -run 'TestPlantedSeeds$$' ./simulation

# MODE is server, etcd or consul. SEEDS is the number of sequences; the default is the rest of the
# round. FIRST is the first seed (default 1), PROCS is the number of processors (default 2), and
# MINUTES limits the run time. PLAN='STEP …' runs one sequence. PROVIDER is kms, holdfast, transit
# or tpm; by default, the seed selects the key provider.
test-lifecycle: $(if $(HOLDFAST_BIN),,build) ## Run random sequences of operator commands and failures
	mkdir -p bin
	cd test && LIFECYCLE_MODE=$(or $(MODE),server) LIFECYCLE_SEEDS=$(SEEDS) LIFECYCLE_FIRST=$(FIRST) LIFECYCLE_PROCS=$(PROCS) LIFECYCLE_MINUTES=$(MINUTES) LIFECYCLE_PLAN='$(PLAN)' LIFECYCLE_PROVIDER=$(PROVIDER) LIFECYCLE_OUT=$(CURDIR)/bin $(SUITE) -timeout 0 -run 'TestSeeds$$' ./lifecycle

# SEEDS is the number of runs with processes (default 12), and FIRST is the first seed.
test-bootstrap: build ## Bootstrap and recover listed members under random faults
	HOLDFAST_MODEL_SEEDS=50000 $(SUITE) -run '^TestModel' ./internal/server/deployment
	cd test && BOOTSTRAP_SEEDS=$(or $(SEEDS),12) BOOTSTRAP_FIRST=$(FIRST) $(SUITE) -parallel 4 -timeout 0 ./bootstrap

test-lifecycle-planted: ## Check that test-lifecycle finds each of six reverted fixes
	cd test && LIFECYCLE_PLANTED=1 $(SUITE) -parallel 6 -timeout 0 -run 'TestPlanted$$' ./lifecycle

# These six targets run the scenarios of docs/reference/reliability.md that have their own test.
# SCORECARD=short selects small samples.
CORRUPTION := ^Test(BitFlips|Repairs|Exchanges)

# Only the exit of the process frees a storage engine that has failed, so each test has its own
# process. TestIOErrors requires 9 GB of memory, and runs twice.
test-scorecard-storage: build ## Run the scenarios with failed and interrupted writes (over an hour)
	cd test && tests=$$($(GOTEST) -list . ./scorecard) && printf '%s\n' "$$tests" TestIOErrors | grep ^Test | grep -Ev '$(CORRUPTION)' | \
		xargs -P 3 -I TEST env HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -timeout 600m -run '^TEST$$' ./scorecard

test-scorecard-corruption: build ## Run the scenarios with corrupt files (over an hour)
	cd test && HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -timeout 600m -run '$(CORRUPTION)' ./scorecard

# Requires root and FUSE. The full setting requires 20 GB of memory and 15 GB of disk space.
test-scorecard-load: build ## Run the load and recovery scenarios of the scorecard (20 minutes)
	cd test && HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -timeout 300m -run '^TestScorecard' ./e2e

test-lease-expiry: build ## Let a million leases expire at once, and kill the leader (15 minutes)
	cd test && HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -timeout 70m -run '^TestLeaseExpiry' ./e2e

test-login-flood: build ## Measure puts beside 10,000 failed logins per second
	cd test && HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -run '^TestLoginFlood' ./e2e

test-connection-floods: build ## Measure reads and memory during six kinds of connection flood
	cd test && HOLDFAST_FULL=$(if $(filter short,$(SCORECARD)),0,1) $(SUITE) -run '^TestConnectionFloods' ./e2e

# Runs three members with backups, and a fault or a rotation every 20 s. FOR sets the duration. Writes
# samples, profiles and logs to bin/soak. Requires root.
test-soak: build ## Check the image for leaks and lost writes under load and faults (2 hours)
	rm -rf bin/soak
	cd tools/package && $(GO) run . build -arch $$($(GO) env GOARCH) -dist bin/soak/packages
	cd test && HOLDFAST_IMAGE=$$(ls $(CURDIR)/bin/soak/packages/*.oci.tar) \
		HOLDFAST_SOAK=$(or $(FOR),2h) HOLDFAST_SOAK_OUT=$(CURDIR)/bin/soak $(SUITE) -timeout 0 -run '^TestSoak' ./e2e

# Runs two targets at a time and prints a table. FUZZ=pattern selects targets, and RESUME=1
# continues an earlier run.
fuzz: ## Run each fuzz target for FUZZTIME (default 30s)
	.ci/fuzz

fuzz-seeds: ## Run the fuzz corpora and check that they reach every decoder
	.ci/fuzz -seeds

##@ Performance (use an idle machine)

# Builds kube-apiserver unless KUBE_APISERVER has its path. The settings are in
# docs/development/kubernetes-tests.md.
test-kubernetes-load: build ## Compare Holdfast and etcd under a large Kubernetes load
	cd test/compat/apiserver && HOLDFAST_LOAD=1 $(SUITE) -timeout 120m -run '^TestLoad$$'

# Measures startup time, memory, disk usage, paginated lists, and responses with 50 service
# instances.
test-scale: build ## Measure a million keys and the cost of service discovery
	cd test && HOLDFAST_SCALE=1 $(SUITE) -timeout 60m -run '^TestScale' ./e2e

test-churn: build ## Overwrite GIB GiB of large values (default 12), and check the blob files and the disk use
	cd test && HOLDFAST_CHURN=$(or $(GIB),12) $(SUITE) -timeout 120m -run '^TestChurn' ./e2e

# The default requires 10 GB of disk space.
test-growth: build ## Measure resource usage up to KEYS keys (default 10 million)
	cd test && HOLDFAST_GROWTH=$(or $(KEYS),10000000) $(SUITE) -timeout 120m -run '^TestGrowth' ./e2e

# The default requires 5 GB of disk space.
test-large-compaction: build ## Measure puts while VERSIONS versions are compacted (default 10 million)
	cd test && HOLDFAST_VERSIONS=$(or $(VERSIONS),10000000) $(SUITE) -timeout 60m -run '^TestLargeCompaction' ./e2e

# Runs the workloads of `make bench` that the guarantee about overload covers, on Holdfast alone.
test-overload: build ## Check the guarantee about overload by a fleet of clients
	$(MAKE) --assume-old=build bench ROUNDS=3 SERVERS=holdfast ROWS='busy-idle,busy-backlog,busy-lists,busy-logins,consul-busy-*'

# Signs and stores CERTIFICATES certificates (default 8000), on one member and on three.
# Prints the CPU time per certificate as a multiple of a bare CSR check and x509.CreateCertificate.
test-signing: build ## Measure certificates and OCSP responses per second
	cd test && HOLDFAST_SIGNING=$(or $(CERTIFICATES),8000) $(SUITE) -run '^TestSigning' ./e2e

##@ Packages

# Requires Debian and root. Uses systemd if the machine allows it.
test-package: ## Install and use each package in a clean root directory
	tools/package/try

# Requires Debian, root and a cgroup2 mount.
test-ansible: ## Follow the quick start and run the playbook on three hosts with systemd
	rm -rf bin/ansible
	cd tools/package && $(GO) run . build -arch $$($(GO) env GOARCH) -dist bin/ansible
	PACKAGES=$(abspath bin/ansible) tools/package/try quickstart ansible

# Requires root, cgroup v1, curl, Debian's docker.io, and kubelet, kubeadm and docker-compose (version 2
# or later) in PATH. ONLY=docker/compose selects subtests. The earlier image is that of preview 3, whose
# containers need their key rescued.
test-image: build bin/image-5cc28946/SHA256SUMS ## Replace containers of the image under Docker and a kubelet
	cd tools/package && $(GO) run . build -arch $$($(GO) env GOARCH) -dist bin/image
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_IMAGE=$$(ls $(CURDIR)/bin/image/*.oci.tar) \
		HOLDFAST_EARLIER_IMAGE=$$(ls $(CURDIR)/bin/image-5cc28946/*.oci.tar) $(GOTEST) -count=1 -v -run '^TestImage/$(ONLY)' ./e2e

# Requires root, cgroup v1, Debian's docker.io and containernetworking-plugins (or CNI_PATH), and helm,
# prometheus, coredns and the programs of Kubernetes in PATH. ONLY='scale|restore' selects scenarios.
test-helm: build bin/image-755b44de/SHA256SUMS ## Install, scale and recover the Helm chart on a kubelet, under checked writes
	cd test && $(GOTEST) -count=1 -v ./chart
	cd tools/package && $(GO) run . build -arch $$($(GO) env GOARCH) -dist bin/helm-image
	$(GO) -C test/compat/etcd-releases/3.5.37 build -o $(CURDIR)/bin/etcd-3.5/etcd go.etcd.io/etcd/server/v3
	cd test && HOLDFAST_BIN=$(abspath $(BIN)) HOLDFAST_IMAGE=$$(ls $(CURDIR)/bin/helm-image/*.oci.tar) \
		HOLDFAST_EARLIER_IMAGE=$$(ls $(CURDIR)/bin/image-755b44de/*.oci.tar) HOLDFAST_ETCD_DIR=$(CURDIR)/bin/etcd-3.5 \
		HOLDFAST_HELM_CHART=$$(ls $(CURDIR)/bin/helm-image/*.tgz) $(GOTEST) -timeout 60m -count=1 -v -run '^TestHelm$$/($(ONLY))' ./e2e

# Requires an amd64 machine with qemu-aarch64-static. No other suite compiles for another platform.
test-platforms: build ## Mix amd64 members with arm64 members under qemu, and compile for macOS
	cd tools/package && $(GO) run . build -arch arm64,darwin-arm64 -dist bin/platforms
	cd test && HOLDFAST_ARM64=$$(ls $(CURDIR)/bin/platforms/*-linux-arm64.tar.gz) $(SUITE) -run '^TestARM64' ./e2e

# The packages of a released commit.
bin/image-%/SHA256SUMS:
	tree=$$(mktemp -d) && trap 'rm -rf $$tree' EXIT && git clone -q --no-checkout . $$tree && git -C $$tree checkout -q $* && \
		$(GO) -C $$tree/tools/package run . build -arch $$($(GO) env GOARCH) -dist $(abspath $(@D))

# The previous names of targets.
ALIASES := race conformance conformance-quick conformance-e2e conformance-consul \
	conformance-consul-quick conformance-k8s conformance-k8s-storage apiserver robustness \
	robustness-quick e2e guides upgrade s3 alerts consul-servers oracle oracle-etcd oracle-consul \
	revocation revocation-million cfssl moving-in rotation docker hosts house torture steps lab simulate \
	simulate-planted scorecard soak kubernetes-load scale growth signing
.PHONY: $(ALIASES)
$(ALIASES): %: test-%
package-test: test-package
test-house: test-all-apis
test-revocation-million: test-revocation
test-scorecard: test-scorecard-storage test-scorecard-corruption test-scorecard-load test-lease-expiry test-login-flood test-connection-floods
test-quick: test
