package lifecycle

import (
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// declaration is a file for `holdfast apply` that still declares a removed subject and a revoked grant.
type declaration struct {
	name string
	step int
}

const declaredFile = `{cas: {NAME: {mode: self-signed, policy: {life: 30d}, acme: {enabled: true}}}, ` +
	`subjects: {NAME: {etcd-rw: [/NAME/]}, NAME-other: {discover: true}, NAME-removed: {discover: true}}, ` +
	`grants: {NAME: {ca: NAME, client: true, ttl: 30d}, NAME-revoked: {ca: NAME, to: NAME-other, client: true, ttl: 30d}}}`

// apply applies a new file, and then ends some of its access with other commands.
func (w *world) apply() {
	w.reachLevel(state.AgentLevel)
	for _, d := range w.ledger.declarations { // an earlier release did not record which file declared a grant
		w.eventually("apply_rest %s -f %s.yaml", w.admin(), d.name)
	}

	name := w.newFile("declared")
	w.must("echo '%s' >%s.yaml", strings.ReplaceAll(declaredFile, "NAME", name), name)
	w.administer("apply -f %s.yaml", name)
	w.must("on %s apply -f %s.yaml --check", w.admin(), name)
	w.must("on %s access remove %s-removed", w.admin(), name)
	w.must("on %s ca revoke-grant %s", w.admin(), pkitypes.GrantID(name+"-revoked"))
	w.ledger.declarations = append(w.ledger.declarations, declaration{name, w.step})
}

// checkDeclarations applies the earlier files again, as configuration management would. Each run must
// converge, and must revive nothing.
func (w *world) checkDeclarations() {
	for _, d := range w.ledger.declarations {
		w.reachLevel(state.AgentLevel)
		w.eventually("apply_rest %s -f %s.yaml", w.admin(), d.name)
		var report struct {
			Changed bool
			Skipped []struct{ Entry string }
		}
		r := w.eventually("apply_rest %s -f %s.yaml --check -o json", w.admin(), d.name)
		if want := fmt.Sprintf("[{subjects.%s-removed} {grants.%[1]s-revoked}]", d.name); !r.decode(&report) || report.Changed || fmt.Sprint(report.Skipped) != want {
			failf("the file of step %d should differ only in %s, but the check prints %s", d.step, want, r.text())
		}
		if grants := readJSON[[]pkitypes.Grant](&w.shell, "on %s ca grants %s -o json", w.admin(), d.name); len(grants) != 1 || grants[0].Name != d.name {
			failf("CA %s should have only the grant %[1]s, but has %+v", d.name, grants)
		}
		w.refused("no identity", "on %s access show %s-removed", w.admin(), d.name)

		// The skipped entries are a problem until a file applies completely.
		w.eventually("on %s status | grep 'does not match %s.yaml' >/dev/null", w.admin(), d.name)
		w.must("echo '{}' >empty.yaml")
		w.eventually("on %s apply -f empty.yaml", w.admin())
	}
}
