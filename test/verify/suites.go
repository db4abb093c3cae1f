package main

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// suite is a target of test/suites.mk.
type suite struct {
	name    string
	target  string // with its settings; the default is test-NAME
	short   string // the settings that SHORT=1 adds
	minutes int    // a rough duration on two cores, until there is a result
	needs   string // the names of requirements
	alone   bool   // it measures time or needs all cores, so no other suite may run beside it
	// summary matches the text with which a program other than `go test -v` reports its result.
	summary string
	// inapplicable matches the tests that no installed program could keep from being skipped.
	inapplicable string
	// incomplete matches the text with which a program reports work that it has left out.
	incomplete string
}

// shortMinutes is the rough duration of a shortened suite.
const shortMinutes = 5

const (
	engine         = "root dockerd ip openssl"
	packageNeeds   = "root curl openssl pki swtpm vault"
	lifecycleNeeds = "root curl swtpm vault"
	recipePrograms = "coredns haproxy kube-apiserver nomad patroni postgresql prometheus-consul python3-etcd rabbitmq-server tofu traefik vault vmagent weed"
	longFaults     = "LAB='-each -faults cut-long,large,restart'"
	packageSkips   = `^Fuzz\w+/|^TestWycheproof|^TestS3Traffic$` // see docs/development/verify.md
	oracleSummary  = `^\d+ cases, seed .* differences`
	seedsSummary   = simulatedSeeds + `, \d+ steps`
	labSummary     = `\d+ members, seed .*`
	guidesSummary  = `^\d+ guides: .*`
	simulatedSeeds = `\d+ of \d+ seeds from \d+ on, \d+ failed`
)

var suites = []suite{
	{name: "cfssl", minutes: 1, needs: "cfssl curl openssl"},
	{name: "openapi", minutes: 2, needs: "curl openssl"},
	{name: "oracle", minutes: 6, short: "CASES=20000", summary: oracleSummary},
	{name: "oracle-etcd", minutes: 4, short: "CASES=10000", summary: oracleSummary},
	{name: "oracle-consul", minutes: 4, short: "CASES=10000", needs: "consul", summary: oracleSummary},
	{name: "e2e", minutes: 6},
	{name: "guides", minutes: 3, needs: engine + " curl dig", summary: guidesSummary},
	{name: "programs", minutes: 3, needs: "root caddy certbot jq lego node pki pwsh", summary: guidesSummary},
	{name: "cert-manager", minutes: 3, needs: "root ip"},
	{name: "applications", minutes: 2, needs: "python3-consul python3-etcd3"},
	{name: "recipes", minutes: 8, needs: "root ip " + recipePrograms},
	{name: "alerts", minutes: 3, needs: "prometheus"},
	{name: "s3", minutes: 38, needs: "chromium node npm"},
	{name: "moving-in", minutes: 2, needs: "age easy-rsa keytool openssl zstd"},
	{name: "docker", minutes: 2, needs: engine},
	{name: "hosts", minutes: 7, needs: engine + " nginx"},
	{name: "rotation", minutes: 20, short: "ROUNDS=4", needs: engine + " nginx"},
	{name: "decade", minutes: 15, needs: "openssl"},
	{name: "aws-kms", minutes: 2, needs: "aws-encryption-provider"},
	{name: "vault", minutes: 5, needs: "vault"},
	{name: "keys", minutes: 60, short: "STEPS=50", needs: "swtpm"},
	{name: "upgrade", minutes: 15, short: "ROUNDS=1"},
	{name: "migration", minutes: 10, needs: "etcd-3.4 patroni-4 postgresql python3-etcd"},

	{name: "consul-servers", minutes: 5},
	{name: "consul-clients", minutes: 5, needs: "patroni postgresql python3-consul tofu"},
	{name: "consul-migration", minutes: 3, needs: "consul"},
	{name: "tls-migration", minutes: 2, needs: "root tcpdump"},
	{name: "conformance-consul", minutes: 8, summary: `\d+ of \d+ tests in scope pass`},
	{name: "conformance", minutes: 17, summary: `^\d+ passed, \d+ failed, \d+ skipped`},
	{name: "conformance-e2e", minutes: 8, needs: "root curl ip", alone: true, summary: `^of \d+ tests .*`},
	{name: "conformance-k8s", minutes: 3},
	{name: "conformance-k8s-storage", minutes: 8},
	{name: "apiserver", minutes: 21, needs: "root curl ip kubectl"},
	{name: "package", minutes: 20, needs: "root debootstrap ip openssl", summary: `^parts passed: .*`},
	{name: "image", minutes: 10, needs: engine + " cgroup-v1 curl docker-compose iptables kubeadm kubelet"},
	{name: "ansible", minutes: 15, needs: "root ansible-playbook debootstrap ip openssl scp", summary: `^parts passed: .*`},
	{name: "helm", minutes: 30, needs: engine + " cgroup-v1 cni coredns curl helm kube-apiserver kubeadm kubectl kubelet prometheus"},
	{name: "platforms", minutes: 12, needs: "amd64 qemu-aarch64-static"},

	{name: "race", minutes: 40, needs: packageNeeds + " gcc", alone: true, inapplicable: packageSkips},
	{name: "fips", minutes: 12, needs: packageNeeds, alone: true, inapplicable: packageSkips},
	{name: "fuzz-seeds", target: "fuzz-seeds", minutes: 8, summary: `\d+ targets in \d+ packages`},
	{name: "fuzz", target: "fuzz FUZZTIME=20s", minutes: 65, short: "FUZZTIME=2s", summary: `^\d+ targets: .*`, incomplete: `[1-9]\d* not finished`},

	{name: "all-apis", minutes: 9, short: "ROUNDS=1", needs: "root", alone: true},
	{name: "torture", minutes: 15, short: "TORTURE=short"},
	{name: "restore-model", minutes: 2, short: "SEEDS=300"},
	{name: "steps", minutes: 15, short: "STEPS=100"},
	{name: "full-disk", minutes: 13, needs: "root"},
	{name: "kernel", minutes: 33, short: "KILLS=4", needs: "root amd64 fuse debootstrap mkfs.ext4 qemu-system-x86_64", alone: true},
	// A round takes about three hours, so it is divided where its groups of late steps begin.
	{name: "lifecycle", target: "test-lifecycle SEEDS=64", minutes: 60, short: "MINUTES=3", needs: lifecycleNeeds, summary: seedsSummary},
	{name: "lifecycle-keys", target: "test-lifecycle FIRST=65 SEEDS=60", minutes: 60, short: "MINUTES=3", needs: lifecycleNeeds, summary: seedsSummary},
	{name: "lifecycle-clones", target: "test-lifecycle FIRST=125", minutes: 70, short: "MINUTES=3", needs: lifecycleNeeds, summary: seedsSummary},
	{name: "lifecycle-etcd", target: "test-lifecycle MODE=etcd", minutes: 20, short: "MINUTES=2", needs: "curl", summary: seedsSummary},
	{name: "lifecycle-consul", target: "test-lifecycle MODE=consul", minutes: 20, short: "MINUTES=2", needs: "curl", summary: seedsSummary},
	{name: "lifecycle-planted", minutes: 20, needs: "root curl"},
	{name: "bootstrap", minutes: 12, short: "SEEDS=2"},
	{name: "simulate", target: "test-simulate FIRST=1000001 MINUTES=120", minutes: 122, short: "SEEDS=100", summary: simulatedSeeds},
	{name: "simulate-flips", target: "test-simulate FLIPS=1 FIRST=1000001 MINUTES=30", minutes: 32, short: "SEEDS=20", summary: simulatedSeeds},
	{name: "simulate-planted", minutes: 10},
	{name: "scorecard-storage", minutes: 90, short: "SCORECARD=short"},
	{name: "scorecard-corruption", minutes: 90, short: "SCORECARD=short"},
	{name: "soak", minutes: 125, short: "FOR=5m", needs: "root"},
	{name: "churn", minutes: 10},

	{name: "lab", minutes: 12, short: "LAB='-for 7m'", needs: "root fuse ip iptables", alone: true, summary: labSummary},
	{name: "lab-mixed", minutes: 12, short: "LAB='-for 2m'", needs: "root fuse ip iptables", alone: true, summary: labSummary},
	{name: "lab-long", target: "test-lab " + longFaults, minutes: 10, needs: "root fuse ip iptables", alone: true, summary: labSummary},
	{name: "lab-long-mixed", target: "test-lab-mixed " + longFaults, minutes: 10, needs: "root fuse ip iptables", alone: true, summary: labSummary},
	{name: "lab-sites", minutes: 25, short: "LAB='-for 2m -server holdfast -fleet 0'", needs: "root fuse ip iptables", alone: true, summary: labSummary},
	{name: "lab-elections", minutes: 2, needs: "root fuse ip iptables", alone: true, summary: `^elections in .*`},
	{name: "robustness", minutes: 30, short: "RUNS=1", alone: true, summary: `^scenarios passed: .*`},
	{name: "robustness-mixed", minutes: 15, short: "RUNS=1", alone: true, summary: `^scenarios passed: .*`},
	{name: "scorecard-load", minutes: 30, short: "SCORECARD=short", needs: "root fuse", alone: true},
	{name: "overload", minutes: 10, alone: true, summary: `^overload workloads judged: 7$`},
	{name: "lease-expiry", minutes: 15, short: "SCORECARD=short", alone: true},
	{name: "login-flood", minutes: 1, short: "SCORECARD=short", alone: true},
	{name: "connection-floods", minutes: 5, short: "SCORECARD=short", alone: true},
	{name: "large-compaction", minutes: 6, short: "VERSIONS=100000", alone: true},
	{name: "large-crl", minutes: 5, short: "REVOKED=10000", needs: "openssl", alone: true},
	{name: "revocation", minutes: 8, short: "REVOKED=10000", needs: "openssl", alone: true},
	{name: "signing", minutes: 1, alone: true},
	{name: "scale", minutes: 5, alone: true},
	{name: "growth", minutes: 40, short: "KEYS=100000", alone: true},
	{name: "kubernetes-load", minutes: 20, short: "TURNS=1 OBJECTS=1000 NODES=200", alone: true},
}

// command returns the shell command that runs the suite.
func (s suite) command(short bool) string {
	command := "make " + cmp.Or(s.target, "test-"+s.name)
	if short && s.short != "" {
		command += " " + s.short
	}
	return command
}

// selectSuites applies the patterns in only from left to right. A pattern that begins with "-"
// excludes suites, and if it comes first, the selection begins with all suites.
func selectSuites(all []suite, only string) (selected []suite, err error) {
	patterns := strings.Fields(strings.ReplaceAll(only, ",", " "))
	if len(patterns) == 0 || strings.HasPrefix(patterns[0], "-") {
		selected = slices.Clone(all)
	}
	for _, pattern := range patterns {
		pattern, excludes := strings.CutPrefix(pattern, "-")
		matches := func(s suite) bool {
			ok, _ := path.Match(strings.TrimPrefix(pattern, "test-"), s.name) // a malformed pattern matches nothing
			return ok
		}
		if !slices.ContainsFunc(all, matches) {
			return nil, fmt.Errorf("no suite matches %q; `make verify LIST=1` lists the suites", pattern)
		}
		selected = slices.DeleteFunc(selected, matches)
		for _, s := range all {
			if matches(s) && !excludes {
				selected = append(selected, s)
			}
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("ONLY=%s excludes every suite", only)
	}
	return selected, nil
}
