package main

// lanes has every check of `make verify` and `make search`. docs/reference/reliability.md gives their
// sizes. The same command often serves both, because the search sets the variables of package sample.
var lanes = []lane{modelsLane, disksLane, faultsLane, loadLane, upstreamLane, programsLane, upgradesLane, packagesLane, raceLane}

// The commands that run tests. The judge needs -v to see skipped tests, and the results depend on
// programs that Go's test cache does not track. The timeout ends a test that hangs; the longest test
// of the search takes about an hour.
const (
	testFlags   = "test -vet=off -count=1 -v -timeout $((HOLDFAST_FULL ? 180 : 30 + HOLDFAST_MINUTES))m "
	packageTest = "go " + testFlags
	suiteTest   = "go -C test " + testFlags
)

// only returns the flag that selects one test.
func only(test string) string { return "-run '^" + test + "$' " }

// withEarlierRelease lets a lifecycle test begin with preview 2 instead of the last release.
func (c check) withEarlierRelease() check {
	c.command = "LIFECYCLE_RELEASE=c21bc77 " + c.command
	return c
}

// Random tests that a model or an invariant judges, and the planted bugs that show that they can fail.
var (
	lifecycleServer  = check{name: "lifecycle-server", command: suiteTest + only("TestServer") + "./lifecycle", needs: "root curl swtpm vault"}
	lifecycleListed  = check{name: "lifecycle-listed", command: suiteTest + only("TestListed") + "./lifecycle"}
	lifecycleConsul  = check{name: "lifecycle-consul", command: suiteTest + only("TestConsul") + "./lifecycle", needs: "curl"}
	lifecycleEtcd    = check{name: "lifecycle-etcd", command: suiteTest + only("TestEtcd") + "./lifecycle", needs: "curl"}
	lifecyclePlanted = check{name: "lifecycle-planted", command: suiteTest + only("TestPlanted") + "-parallel 6 ./lifecycle", needs: "root curl"}

	oracle       = check{name: "oracle", command: "go -C test run ./oracle", summary: oracleSummary}
	oracleEtcd   = check{name: "oracle-etcd", command: "go -C test run ./oracle -against etcd", summary: oracleSummary}
	oracleConsul = check{name: "oracle-consul", command: "go -C test run ./oracle -against consul", summary: oracleSummary, needs: "consul"}

	restoreModel    = check{name: "restore-model", command: packageTest + only("TestModel") + "./internal/server/rebuild"}
	deploymentModel = check{name: "deployment-model", command: packageTest + only("TestModelKeepsOneClusterAndRecovers") + "./internal/server/deployment"}
	budgetModel     = check{name: "budget-model", command: packageTest + only("TestModel") + "./internal/base/budget"}
	mvccModel       = check{name: "mvcc-model", command: packageTest + only("TestRandomAgainstModel") + "./internal/store/mvcc"}

	modelsLane = lane{
		name: "models",
		gate: []check{
			lifecycleServer,
			{name: "simulation", command: suiteTest + "./simulation"},
			lifecyclePlanted, lifecycleListed, lifecycleConsul, oracle, lifecycleEtcd, oracleConsul, oracleEtcd,
			restoreModel, mvccModel, deploymentModel, budgetModel,
		},
		search: []check{
			{name: "simulation", command: suiteTest + only("TestSeeds") + "./simulation", openEnded: true, minutes: 2},
			{name: "simulation-flips", command: suiteTest + only("TestSeedsWithFlips") + "./simulation", openEnded: true, minutes: 2},
			{name: "simulation-planted", command: suiteTest + only("TestPlanted") + "./simulation", minutes: 8},
			lifecycleServer.withEarlierRelease().open(3), lifecycleListed.open(2),
			lifecycleConsul.withEarlierRelease().open(2), lifecycleEtcd.withEarlierRelease().open(2),
			lifecyclePlanted.full(4),
			oracle.open(2), oracleEtcd.open(1), oracleConsul.open(1),
			restoreModel.open(1), deploymentModel.open(1), budgetModel.open(1), mvccModel.open(1),
		},
	}
)

const oracleSummary = `^\d+ cases, seed \d+, against \w+: 0 differences`

// Failed, torn and corrupt writes, full volumes, and kills at each step of an operation.
var disksLane = lane{
	name: "disks",
	gate: []check{
		{name: "processes", command: suiteTest + "-exec 'unshare --mount' -parallel 6 ./e2e/disks", needs: "root swtpm"},
		{name: "sweeps", command: suiteTest + "./diskfaults"},
	},
	search: []check{
		{
			name: "processes", command: suiteTest + only(testName) + "-exec 'unshare --mount' -parallel 4 ./e2e/disks", needs: "root swtpm",
			eachTestOf: "test/e2e/disks", minutes: 3,
			longTests: map[string]int{"TestKilledRotationFinishes": 60, "TestKilledReplacementCompletes": 8},
		},
		// Only the exit of the process frees a storage engine that has failed, so these tests must not
		// share a process at their full size.
		{
			name: "sweeps", command: suiteTest + only(testName) + "./diskfaults",
			eachTestOf: "test/diskfaults", minutes: 10,
			longTests: map[string]int{
				"TestBitFlipIsDetectedOrHarmless":             45,
				"TestClusterContinuesAfterIOErrorOfOneMember": 15,
				"TestPowerLossOfClusterLosesNoWrite":          15,
			},
		},
	},
}

// laboratory returns a run of the laboratory. It gets its own mounts, because a namespace of another
// check would keep a copy of its disks mounted, and a power failure would wait for that check to end.
func laboratory(run string) check {
	return check{
		name: "lab-" + run, command: "go -C test run -exec 'unshare --mount' ./lab -run " + run,
		needs: "root fuse ip iptables", summary: `^the run \S+ has passed`,
	}
}

// Kills, pauses, partitions, clock steps and power failures of real processes.
var (
	kernel = check{
		name: "kernel", command: suiteTest + "-exec 'unshare --mount' -parallel 3 ./kernel",
		needs: "root amd64 fuse debootstrap mkfs.ext4 qemu-system-x86_64 packages",
	}
	operations = check{name: "operations", command: suiteTest + "-parallel 4 ./e2e/faults", needs: "root ip"}

	// etcd's suites listen on fixed ports.
	robustness      = check{name: "robustness", command: "go -C test/compat/robustness run .", summary: `^scenarios passed: .*`, alone: true}
	robustnessMixed = check{name: "robustness-mixed", command: robustness.command + " -mixed", summary: robustness.summary, alone: true}

	faultsLane = lane{
		name: "faults",
		gate: []check{
			kernel, operations, laboratory("planted"), laboratory("soak").needing("packages"), laboratory("mixed"), laboratory("kills"),
			laboratory("ordinary").timed(), laboratory("long").timed(), laboratory("sites").timed(),
			robustness, robustnessMixed,
			{name: "robustness-planted", command: robustness.command + " -run 'Issue15220$' -plant drop-event", summary: `^planted bug found: .*`, alone: true},
		},
		search: []check{
			laboratory("ordinary").open(5), laboratory("mixed").open(2),
			laboratory("soak").needing("packages").open(60), // It needs that long to judge growth.
			laboratory("long").full(20), laboratory("sites").full(25), laboratory("kills").full(35), laboratory("elections").full(3),
			kernel.full(33), operations.full(12), robustness.full(12), robustnessMixed.full(11),
		},
	}
)

const kubernetesTest = "go -C test/compat/apiserver " + testFlags + "-tags kubernetes "

// The guarantees about time and memory.
var (
	overload       = check{name: "overload", command: `go -C test/bench run . -binary "$HOLDFAST_BIN" -guarantee`, summary: `^overload workloads judged: 7$`, alone: true}
	kubernetesLoad = check{name: "kubernetes-load", command: kubernetesTest + only("TestLoad"), needs: "kube-apiserver", alone: true}

	// CI runs these two tests beside others, so it cannot judge their times.
	revocation = check{name: "revocation", command: suiteTest + only("TestRevocationClosesLiveConnections") + "./e2e", alone: true}
	failover   = check{name: "failover", command: suiteTest + only("TestFailoverLosesNoWrite") + "./e2e", alone: true}

	loadLane = lane{
		name: "load",
		gate: []check{
			{name: "limits", command: suiteTest + "./e2e/load", needs: "root fuse openssl", alone: true},
			overload, kubernetesLoad, revocation, failover,
		},
		search: []check{
			{
				name: "limits", command: suiteTest + only(testName) + "./e2e/load", needs: "root fuse openssl", alone: true,
				eachTestOf: "test/e2e/load", minutes: 2,
				longTests: map[string]int{
					"TestBackupsRestoreLostCluster":         5,
					"TestChurnLevelsOff":                    10,
					"TestConnectionFloodsUseBoundedMemory":  5,
					"TestCostByNumberOfKeysIsReported":      16,
					"TestLargeCompactionLetsPutsContinue":   8,
					"TestLargeCRLDelaysNeitherPutsNorProxy": 3,
					"TestLargeStoreRestartsWithAllKeys":     6,
					"TestLeaseExpiryIsFastButNeverEarly":    15,
					"TestRevocationStaysFastWithLargeCRL":   6,
					"TestSlowReadersUseBoundedMemory":       5,
				},
			},
			overload.full(4), kubernetesLoad.full(20), revocation.full(2), failover.full(3),
			{name: "large-requests", command: suiteTest + only("TestRequestsUpToTheLimitReachAllMembers") + "./e2e", minutes: 3},
		},
	}
)

const (
	etcdSuite   = `go -C test/compat/etcd run ./conformance -binary "$HOLDFAST_BIN"`
	consulSuite = `go -C test/compat/consul run ./conformance -binary "$HOLDFAST_BIN"`
)

// Kubernetes' storage suite skips these scenarios for every store other than its watch cache.
const watchCacheScenarios = `/RunTestWatchResync/compact=0/.*sendInitialEvents=true,_RV=beforeResync$`

// lintTagged lints a module whose packages a build tag keeps out of `make lint`.
func lintTagged(tag string) string {
	return "go vet -tags " + tag + " .; GOGC=400 GOMEMLIMIT=4GiB staticcheck -tags " + tag + " .; "
}

// The test suites of etcd, Consul and Kubernetes, and comparisons with etcd itself.
var (
	conformance    = check{name: "conformance", command: etcdSuite, summary: `^\d+ passed, \d+ failed, \d+ skipped`}
	conformanceE2E = check{name: "conformance-e2e", command: etcdSuite + " -suite e2e -apart 4", needs: "root curl ip", summary: `^of \d+ tests .*`}
	besideEtcd     = check{name: "beside-etcd", command: suiteTest + "-parallel 4 ./e2e/upstream"}
	k8sStorage     = check{name: "k8s-storage", command: kubernetesTest + only("TestStorage"), inapplicable: watchCacheScenarios}
	apiserver      = check{
		name:    "apiserver",
		command: "cd test/compat/apiserver; " + lintTagged("kubernetes") + packageTest + "-tags kubernetes -skip '^(TestStorage|TestLoad)$'",
		needs:   "root curl ip kube-apiserver kubeadm kubectl staticcheck",
	}

	upstreamLane = lane{
		name: "upstream",
		gate: []check{
			apiserver,
			{name: "conformance-consul", command: consulSuite + " -all; " + consulSuite + " -opentofu", summary: `\d+ of \d+ tests in scope pass`},
			conformance, k8sStorage, besideEtcd, conformanceE2E,
			{name: "conformance-k8s", command: "cd test/compat/k8s; " + lintTagged("kubernetes") + packageTest + "-tags kubernetes", needs: "staticcheck"},
		},
		search: []check{
			conformance.full(13), conformanceE2E.full(4), besideEtcd.full(2), k8sStorage.full(6), apiserver.full(15),

			// CI runs the samples of these two tests.
			{name: "etcd-import", command: suiteTest + only("TestEtcdImportPreservesDataAndWatches") + "./e2e", minutes: 3},
			{name: "etcd-export", command: suiteTest + only("TestEtcdRestoresExportedSnapshot") + "./e2e", minutes: 3},
		},
	}
)

const (
	dockerNeeds   = "root dockerd ip openssl"
	guidesSummary = `^\d+ guides: .*`
)

// Other projects' programs as clients, key providers and backup destinations.
var (
	hosts = check{
		name: "hosts", command: suiteTest + "-parallel 5 ./e2e/programs",
		needs: dockerNeeds + " age cfssl curl easy-rsa keytool kube-apiserver nginx prometheus python3-consul python3-etcd3 vault versitygw zstd",
	}
	recipes = check{
		name: "recipes", command: suiteTest + "-parallel 4 ./clients",
		needs: "root ip consul consul-template coredns etcdctl haproxy kube-apiserver patroni postgresql prometheus-consul python3-consul python3-etcd tofu vault",
	}

	programsLane = lane{
		name: "programs",
		gate: []check{
			hosts, recipes,
			{name: "guides", command: ".ci/guides", needs: dockerNeeds + " curl dig", summary: guidesSummary},
			{
				name:    "issuance",
				command: `cd test; go run ./guides -binary "$HOLDFAST_BIN" guides/testdata/*.md`,
				needs:   "root caddy certbot curl jq lego node openssl pki pwsh step", summary: guidesSummary,
			},
			{
				name:    "console-s3",
				command: `cd test/console; node --test --test-reporter=tap verdicts.test.js`,
				needs:   "chromium node node_modules versitygw", summary: `^# pass [1-9]\d*`,
				// Node reports a file without tests as one test that has the name of the file.
				incomplete: `# (SKIP.*|skipped [1-9]\d*)|^ok \d+ - \S+\.test\.js$`,
			},
			{name: "tls-migration", command: "HOLDFAST_CAPTURE=1 " + packageTest + only("TestMigrateUnderLoad") + "./internal/cli/consulcmd", needs: "root tcpdump"},
			{
				name: "openapi",
				command: "cd test/compat/openapi; trap 'rm -f generated.go' EXIT; " +
					`go tool oapi-codegen -generate types,client -package openapi -o generated.go "$ROOT/docs/reference/openapi.yaml"; ` +
					lintTagged("openapi") + packageTest + "-tags openapi",
				needs: "curl openssl staticcheck",
			},
			{name: "cert-manager", command: "cd test/compat/certmanager; " + lintTagged("certmanager") + packageTest + "-tags certmanager", needs: "root ip staticcheck"},
			{
				name:    "alert-rules",
				command: "cd deploy/prometheus; promtool check rules alerts.yaml; promtool test rules alerts_test.yaml alerts_days_test.yaml",
				needs:   "prometheus", summary: `SUCCESS: \d+ rules found`,
			},
		},
		search: []check{
			hosts.full(15),
			recipes.needing("nomad rabbitmq-server traefik vmagent weed").full(8),
			{name: "s3-traffic", command: packageTest + only("TestS3Traffic") + "./internal/backup", needs: "versitygw", minutes: 14},

			// Neither Debian 12, conda-forge nor the Go module proxy provides these two programs.
			{name: "aws-kms", command: suiteTest + only("TestAWSKeyRotationLosesNoData") + "-parallel 4 ./e2e/unpackaged", needs: "aws-encryption-provider", minutes: 2},
			{
				name: "patroni-migration", command: suiteTest + only("TestMigrationUnderPatroniKeepsThePrimary") + "-parallel 4 ./e2e/unpackaged",
				needs: "etcd-3.4 patroni-4 postgresql python3-etcd", minutes: 6,
			},
		},
	}
)

// Earlier releases and their data, migrations from etcd, and the passing of years.
var (
	upgrade   = check{name: "upgrade", command: suiteTest + "-parallel 4 ./upgrade"}
	migration = check{name: "migration", command: suiteTest + "-parallel 5 ./e2e/upgrades", needs: "etcd-3.4 openssl"}
	yearOff   = check{name: "year-offline", command: packageTest + only("TestYearOff") + "./internal/server/membercert"}

	upgradesLane = lane{
		name:   "upgrades",
		gate:   []check{upgrade, migration, yearOff},
		search: []check{upgrade.full(35), migration.full(30)},
	}
)

const (
	partsSummary = `^parts passed: .*`
	// Go ignores a directory whose name begins with an underscore.
	cachedRoots = `ROOTS="$ROOT/bin/_roots" `
)

// What `make package` builds, installed and used.
var (
	image = check{
		name: "image-and-chart", command: suiteTest + "./e2e/packages",
		needs: dockerNeeds + " amd64 cgroup-v1 cni coredns curl docker-compose helm iptables kube-apiserver kubeadm kubectl kubelet " +
			"packages packages-arm64 prometheus qemu-aarch64-static",
	}

	packagesLane = lane{
		name: "packages",
		gate: []check{
			image,
			{name: "install", command: cachedRoots + "tools/package/try deb rpm tar systemd", needs: "root debootstrap ip openssl packages", summary: partsSummary},
			{name: "chart-templates", command: suiteTest + "./chart", needs: "helm"},
			{name: "macos", command: "GOOS=darwin GOARCH=arm64 go build -o /dev/null ./cmd/holdfast; echo compiled", summary: `^compiled$`},
		},
		search: []check{
			image.full(50),
			// Without packages, the script builds and signs its own in a clean clone.
			{name: "all-packages", command: "tools/package/try", needs: "root debootstrap ip openssl", summary: partsSummary, minutes: 22},
			{
				name: "ansible", command: "tools/package/try quickstart ansible",
				needs: "root ansible-playbook debootstrap ip openssl packages scp", summary: partsSummary, minutes: 24,
			},
		},
	}
)

const (
	raceTest = "CGO_ENABLED=1 " + packageTest + "-race -parallel 3 "
	fipsMode = "export GODEBUG=fips140=on; "

	concurrentPackages = "./internal/{api/hostcert,base/budget,base/turns,clients/certagent,clients/proxy,consul/agent,consul/agentapi," +
		"consul/gossipkeys,etcd/etcdapi,security/authn,store/core,store/replica,store/watch}"

	packageNeeds = "root curl openssl pki swtpm vault"
	// A fuzz target skips inputs that it rejects, the Wycheproof vectors are not in the repository, and
	// TestS3Traffic has its own check.
	packageSkips = `^Fuzz\w+/|^TestWycheproof|^TestS3Traffic$`
)

// The package tests under the race detector and in FIPS 140-3 mode, and the decoders under fuzzing.
var raceLane = lane{
	name: "race",
	gate: []check{
		// The detector slows the members in these tests so much that they must not share the cores.
		{name: "race-detector", command: raceTest + concurrentPackages, needs: "root curl gcc", inapplicable: packageSkips, alone: true},
		{
			name:    "fips",
			command: fipsMode + packageTest + "-parallel 8 ./internal/{pki/...,security/...,server/node}; " + suiteTest + "-parallel 8 ./smoke",
			needs:   packageNeeds, inapplicable: packageSkips,
		},
		{name: "fuzz-corpora", command: ".ci/fuzz -seeds", summary: `^each of them is run by a seed`},
	},
	search: []check{
		// The full sizes belong to other checks.
		{
			name:    "race-detector",
			command: "HOLDFAST_FULL=0; " + raceTest + "-timeout 90m ./...",
			needs:   packageNeeds + " gcc", inapplicable: packageSkips, minutes: 26, repeatWhole: true,
		},
		{
			name:    "fips",
			command: fipsMode + "HOLDFAST_FULL=0; " + packageTest + "-parallel 8 ./...; " + suiteTest + "-parallel 8 ./smoke ./e2e ./upgrade",
			needs:   packageNeeds, inapplicable: packageSkips, minutes: 18, repeatWhole: true,
		},
		{name: "fuzz", command: ".ci/fuzz", summary: `^\d+ targets: .*`, openEnded: true, minutes: 3},
	},
}
