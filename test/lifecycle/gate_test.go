package lifecycle

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fixedPlan is a plan as text. Its seed selects the environment, the key provider and the choices
// within the steps.
type fixedPlan struct {
	seed uint64
	text string
}

// gatePlans are the plans of `make verify`. Together they have every step and key provider,
// and every mishap that needs no earlier release.
var gatePlans = map[*mode][]fixedPlan{
	serverMode: {
		{1, "schedule follow move-to-provider provider-outage take-over(port-taken) fail-back follow drill round-trip take-over-lost"},
		{2, "move-to-provider provider-outage join join crash-leader rotate-secret(on-every-host) replace fleet schedule force"},
		{3, "move-to-provider provider-outage issue renew(repeated) revoke(interrupted) access-add access-remove apply quota undo(all-hints-followed) follow drill-lost"},
		{4, "schedule move-to-provider provider-outage rotate-kek backup(destination-full) rotate-data-keys restore rotate-routine restore-file import"},
		{5, "schedule rotate-kms(cluster-cloned) rotate-gossip(site-rebuilt) list(destination-misbehaves) list-join list-join(host-cloned) self-replace remove"},
		{6, "released: schedule issue upgrade rotate-ca(file-missing) rotate-named-ca(file-corrupt) rotate-services(copy-put-back) rotate-backup rotate-all restore-at"},
	},
	etcdMode: {
		{1, "3: etcd: swap-lagging snapshot restore-member-dir remove-and-add fleet"},
		{2, "3: etcd: snapshot swap(some-hosts) restore-new-dir(different-snapshots) clean-up(done-twice) back-to-etcd swap-busy restore-same-dir(restored-alone)"},
		{3, "3: released: upgrade delete-member-dir(killed-during-start) stale-member-dir copy-put-back restart-all(late-host) force(lost-returns)"},
		{4, "add(repeated) add(interrupted) remove(on-every-host)"},
	},
	consulMode: {
		{1, "replace-dead leave-and-return peers-json fleet"},
		{2, "released: upgrade snapshot(repeated) rotate-gossip(on-every-host) restore(interrupted) transfer-leader restart-all(late-host) new-addresses(some-hosts)"},
		{3, "enable-acls create-token delete-token tls-migrate replace-same-name(killed-during-start) force-leave rebuild"},
		{4, "replace-same-address wipe(done-twice) replace-live(former-servers-meet) remove-peer"},
		{5, "resize peers-json-with-quorum force(replacements-first) replace-dead(lost-returns)"},
	},
	listedMode: {
		{1, "bootstrap-under-faults"},
		{2, "bootstrap-under-faults(disks-lost) faults(disks-lost) faults(disks-lost)"},
		{3, "twin grow grow readmit scale-down scale-down lose-disk"},
		{4, "bootstrap-late-host force-survivor force-survivor force-new-cluster"},
		{5, "2: force-unneeded restore import adopt-list"},
		{6, "bootstrap-founder-lost revoke-secret revoke-host"},
		{7, "5: bootstrap-under-faults(disks-lost)"},
	},
}

// shortPlans returns the plans of CI, which need no key provider.
func shortPlans(t *testing.T, m *mode) []plan {
	if m == serverMode {
		return m.plansOf(3, 2)
	}
	return parsePlans(t, m, gatePlans[m][0])
}

func parsePlans(t *testing.T, m *mode, fixed ...fixedPlan) (plans []plan) {
	t.Helper()
	for _, f := range fixed {
		p, err := m.parsePlan(f.seed, f.text)
		testkit.Check(t, err)
		plans = append(plans, p)
	}
	return plans
}

func TestGateHasEveryStepMishapAndProvider(t *testing.T) {
	t.Parallel()
	providers := map[string]bool{}
	for _, m := range modes {
		steps, mishaps := map[*step]bool{}, map[*mishap]bool{}
		for _, p := range parsePlans(t, m, gatePlans[m]...) {
			for _, next := range p.moves {
				steps[next.step] = true
				mishaps[next.mishap] = true
			}
			if p.has("provider-outage") {
				providers[providerOf(p.seed)] = true
			}
		}

		for _, s := range m.steps {
			if !steps[s] {
				t.Errorf("%s: no plan of the gate has the step %s", m.name, s.name)
			}
		}
		for _, k := range m.mishaps {
			if !mishaps[k] && k.name != "member-dir-tolerated" { // That mishap needs preview 2.
				t.Errorf("%s: no plan of the gate has the mishap %s", m.name, k.name)
			}
		}
	}

	for _, name := range providerNames {
		if !providers[name] {
			t.Errorf("no plan of the gate has an outage of the key provider %s", name)
		}
	}
}
