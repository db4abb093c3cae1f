package health

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
)

// authorityWarning is how long before its expiry a CA is reported. The period is long because every
// client that trusts the CA has to be updated.
const authorityWarning = 90 * 24 * time.Hour

const year = 365 * 24 * time.Hour

// checkAuthorities lists the CAs that expire soon.
func (m *Monitor) checkAuthorities(ctx context.Context, a *assessment) {
	list, err := m.Authority.Directory.AllApplied(ctx)
	if a.failed(problem.CAExpires, "read the CAs", err) {
		return
	}
	if m.Authority.ClusterRotation.WaitsForApply() {
		a.adviseApply("the cluster's new root", "holdfast rotate ca")
	}
	exposed, err := m.Authority.Removals.Knew(ctx)
	a.failed(problem.CAExpires, "determine which keys removed members had", err)
	for _, ca := range list {
		if ca.WaitsForApply() {
			a.adviseApply("the new key of CA "+ca.Name, "holdfast rotate ca "+ca.Name)
		}
		a.checkCopies(ca)
		a.checkStart(ca)
		phase, warning := ca.Phase(), authorityWarning
		if ca.Mode == pkitypes.ModeRole {
			phase = m.Authority.ClusterRotation.Phase()
		} else if exposed(ca) && !ca.Replaced() {
			warning = year
		}
		need, ok := expiringAuthority(ca, a.now, warning)
		switch status := strings.TrimSpace("holdfast rotate status " + rotationName(ca)); {
		case !ok:
		case ca.Replaced():
			a.Report(problem.RotationPending, "CA "+ca.Name+" is the previous key of a running rotation, and expires on "+ca.Certificate().NotAfter.UTC().Format(time.DateOnly),
				"renew the certificates that `"+status+" --holders` lists")
		case phase != pkitypes.Staged:
			a.Needs = append(a.Needs, need)
		case handsOverInTime(ca.Certificate(), a.now):
			a.Report(problem.RotationPending, need.What+", but its rotation is staged", "the new key signs before that date; `"+status+"` shows what the rotation waits for")
		default:
			a.Report(problem.CAExpires, need.What+", and its staged rotation has not continued",
				"run `"+status+"` to see what it waits for, or continue with `"+strings.Replace(status, "status", "ca", 1)+" --apply`")
		}
	}
}

func (a *assessment) adviseApply(what, command string) {
	a.Report(problem.RotationPending, what+" is staged, and waits for --apply, because other programs hold certificates",
		"give every host the new ca.pem, restart the programs that read it only at startup, and run `"+command+" --apply`")
}

// checkCopies reports the copies of ca.pem from before a CA was extended.
func (a *assessment) checkCopies(ca *authority.CA) {
	end := ca.CopiesExpire(a.now)
	if end.IsZero() || ca.Ended != nil || ca.Replaced() {
		return
	}
	what := fmt.Sprintf("CA %s was extended, but copies of its previous ca.pem are valid only until %s", ca.Name, end.UTC().Format(time.DateOnly))
	if a.now.After(end) {
		what = strings.Replace(what, "are valid only until", "expired on", 1)
	}
	remedy := fmt.Sprintf("replace the copies with the output of `holdfast ca show %s --output ca`, "+
		"restart the programs that read the file only at startup, and run `holdfast ca confirm %[1]s`", ca.Name)
	if end.Sub(a.now) < authorityWarning {
		a.Report(problem.CAExpires, what, remedy)
	} else {
		a.Report(problem.CACopiesExpire, what, remedy)
	}
}

// checkStart reports a CA that was created while the clocks ran ahead.
func (a *assessment) checkStart(ca *authority.CA) {
	c := ca.Certificate()
	if c == nil || ca.Ended != nil || ca.Replaced() || ca.Mode == pkitypes.ModeRole && ca.Name != "member" || !a.now.Before(c.NotBefore) {
		return
	}
	remedy := "check the clocks of the members. If they are correct, run `" + strings.TrimSpace("holdfast rotate ca "+rotationName(ca)) + "`"
	if ca.Mode == pkitypes.ModeExternal {
		remedy = "check the clocks of the members and of the parent CA"
	}
	a.Report(problem.CAExpires, fmt.Sprintf("CA %s is not valid before %s", ca.Name, c.NotBefore.UTC().Format("2006-01-02 15:04 UTC")), remedy)
}

// rotationName returns the argument of the rotate commands for a CA.
func rotationName(ca *authority.CA) string {
	if ca.Mode == pkitypes.ModeRole {
		return ""
	}
	name, _, _ := strings.Cut(ca.Name, ".")
	return name
}

// handsOverInTime reports whether a staged rotation of c is not overdue. A rotation is applied a week
// before c expires, or sooner after it was staged if less time was left.
func handsOverInTime(c *x509.Certificate, now time.Time) bool {
	return c.NotAfter.Sub(now) > min(3*24*time.Hour, c.NotAfter.Sub(c.NotBefore)/32)
}

// checkRootKey reports issuers that no member can renew. It runs after checkBackups.
func (m *Monitor) checkRootKey(_ context.Context, a *assessment) {
	issuer := m.Authority.ClusterRotation.ShortIssuer()
	if issuer == nil || m.Core.FailedOver() || slices.ContainsFunc(a.Members, func(x admintypes.StatusMember) bool {
		r := a.reports[x.ID]
		return r == nil || r.RootKey == nil || *r.RootKey
	}) {
		return
	}
	what := "the cluster's issuers expire on " + issuer.NotAfter.UTC().Format(time.DateOnly) + ", and no member has the root key to renew them"
	remedy := "run `holdfast rotate ca --issuers --code-file FILE` with the backup recovery code. Clients keep their ca.pem"
	if a.Backups != nil && a.Backups.Recovery.RootKeyCode != "" {
		remedy = "run `holdfast rotate ca --issuers --code-file FILE` with the previous backup recovery code " + a.Backups.Recovery.RootKeyCode + ". Clients keep their ca.pem"
	} else if a.Backups == nil || a.Backups.Recovery.RootKey != backuptypes.RootKeyKept {
		remedy = "the current backup recovery code does not open the root key either, so create a new root with `holdfast rotate ca`. Clients need the new ca.pem"
	}
	if issuer.NotAfter.Sub(a.now) < year {
		a.Report(problem.CAExpires, what, remedy)
	} else {
		a.Report(problem.RootKeyMissing, what, remedy)
	}
}

func expiringAuthority(a *authority.CA, now time.Time, warning time.Duration) (admintypes.StatusNeed, bool) {
	c := a.Certificate()
	if c == nil || a.Ended != nil {
		return admintypes.StatusNeed{}, false
	}
	life, parent := c.NotAfter.Sub(c.NotBefore), a.Chain[len(a.Chain)-1]
	cut := a.Mode == pkitypes.ModeInternal && c.NotAfter.Equal(parent.NotAfter) // a rotation under the same root gains nothing
	if cut {
		life = parent.NotAfter.Sub(parent.NotBefore)
	}
	if c.NotAfter.Sub(now) > min(warning, life/4) {
		return admintypes.StatusNeed{}, false
	}
	verb := "expires"
	if now.After(c.NotAfter) {
		verb = "expired"
	}
	need := admintypes.Need(problem.CAExpires, fmt.Sprintf("CA %s %s on %s, and its certificates are not valid after that date", a.Name, verb, c.NotAfter.UTC().Format("2006-01-02")), "")
	switch a.Mode {
	case pkitypes.ModeRoot:
		need.Remedy = "rotate the CA with `holdfast rotate ca services`, then rotate each internal CA, because internal CAs expire with this CA"
	case pkitypes.ModeRole:
		need.Remedy = "this is the cluster's own CA: rotate it with `holdfast rotate ca`, and give every client the new ca.pem"
		if root := a.Chain[len(a.Chain)-1]; root.NotAfter.Sub(c.NotAfter) > year && now.Before(root.NotAfter) {
			need.Remedy = "this is the cluster's own CA: renew it with `holdfast rotate ca --issuers`, which keeps the root that clients trust"
		}
	case pkitypes.ModeExternal:
		need.Remedy = "have the parent CA sign its CSR again, then run `holdfast ca accept`"
	case pkitypes.ModeInternal, pkitypes.ModeSelfSigned:
		need.Remedy = fmt.Sprintf("rotate it with `holdfast rotate ca %s`\nalternatively, reissue the certificates from a new CA (`holdfast ca create`), and let clients trust both CAs meanwhile", rotationName(a))
	}
	if cut {
		need.Remedy = "it expires with its services root, so first run `holdfast rotate ca services`, unless you have done that. Then " + need.Remedy
	}
	return need, true
}

// checkRemoved reports the access that the hosts of removed members still have.
func (m *Monitor) checkRemoved(ctx context.Context, a *assessment) {
	spared, err := m.Authority.Removals.SparedAdmins(ctx)
	e, other := m.Authority.Removals.ExposedKeys(ctx)
	a.failed(problem.RemovedHostAccess, "determine which keys removed members had", cmp.Or(err, other))
	a.JoinSecret, err = m.Authority.HasJoinSecret(ctx)
	a.DeniedMembers, other = m.Authority.Joining.DeniedMembers(ctx)
	a.failed(problem.RemovedHostAccess, "determine which members are kept out", cmp.Or(err, other))
	if valid, _ := m.Authority.Joining.ValidSecrets(ctx); valid > 1 { // HasJoinSecret has reported unreadable rows
		a.Report(problem.JoinSecretUnconfirmed, fmt.Sprintf("%d join secrets are valid, because a secret was installed without completing its rotation", valid),
			"pass the newest secret to `holdfast rotate join-secret --confirm - < FILE`, which revokes the others\n"+
				"if that is refused because a removed member had the secret, run `holdfast rotate join-secret --out FILE`")
	}
	for _, admin := range spared {
		a.Report(problem.RemovedHostAccess, fmt.Sprintf("admin certificate %s on the host of removed member %s has not been revoked, because no other admin certificate is valid", admin.Serial, admin.Member),
			"issue another admin certificate with `holdfast cert issue admin --name NAME --out DIR`; the old certificate is then revoked automatically")
	}
	if !m.Core.FailedOver() { // the successor reports them
		previous, err := m.Authority.Removals.PreviousAdmins(ctx)
		if !a.failed(problem.RemovedHostAccess, "determine which hosts of previous members are admins", err) && len(previous) > 0 {
			a.Advice = append(a.Advice, previousHostAdvice(previous))
		}
	}
	if e == nil {
		return
	}
	if e.Public {
		a.Report(problem.RemovedHostAccess, fmt.Sprintf("ACME, EST and cfssl clients still trust the previous root, so the host of removed member %s can impersonate the public port", e.Member),
			"once the clients in `holdfast rotate status` have the current root, run `holdfast rotate ca --finish`, and remove the previous root from them")
	}
	if !m.Core.FailedOver() { // hosts and agents follow the successor, so the keys must be rotated there
		a.Advice = append(a.Advice, rotationAdvice(e))
	}
}

// previousHostAdvice recommends ending the access of previous members' hosts. This is advice rather than
// a problem, because only the operator knows whether those hosts are lost or will return.
func previousHostAdvice(admins []authority.PreviousAdmin) admintypes.StatusNeed {
	const most = 10
	var names []string
	for _, a := range admins[:min(len(admins), most)] {
		holder := "member " + a.Member
		if a.Standby != "" {
			holder = fmt.Sprintf("standby %q", a.Standby)
		}
		names = append(names, fmt.Sprintf("%s (%s)", a.Serial, holder))
	}
	list := strings.Join(names, ", ")
	if len(admins) > most {
		list += fmt.Sprintf(" and %d more", len(admins)-most)
	}
	return admintypes.Need(problem.PreviousHostAccess,
		"the hosts of a previous cluster can administer this cluster with these admin certificates or their renewals: "+list,
		"unless you still use such a certificate or need it for a failback, run `holdfast cert revoke admin SERIAL` for each")
}

// rotationAdvice recommends rotating keys after a member was removed. This is advice rather than a
// problem, because only the operator knows what happened to that member's disk.
func rotationAdvice(e *pkitypes.ExposedKeys) admintypes.StatusNeed {
	const most = 6
	what := strings.Join(e.What[:min(len(e.What), most)], ", ")
	if len(e.What) > most {
		what += fmt.Sprintf(" and %d more", len(e.What)-most)
	}
	advice := admintypes.Need(problem.KeysExposed,
		fmt.Sprintf("the member %s was removed on %s and had access to keys that are still valid: %s", e.Member, e.At.Format(time.DateOnly), what),
		"run `holdfast rotate --all` unless you are sure that the removed member's disk and memory cannot be compromised")
	switch {
	case e.JoinSecret && len(e.What) == 1:
		advice.Remedy = "run `holdfast rotate join-secret --out FILE`, and copy the file to every host"
	case e.JoinSecret:
		advice.Remedy = "first run `holdfast rotate join-secret --out FILE`, and copy the file to every host\nthen " + advice.Remedy
	}
	if len(e.Credentials) > 0 {
		advice.Remedy += "\nalso replace these credentials and revoke them with `holdfast credential revoke ID`: " + strings.Join(e.Credentials[:min(len(e.Credentials), most)], ", ")
	}
	return advice
}

// maxExpiringIssued is the maximum number of expiring certificates that the status lists.
const maxExpiringIssued = 10

// checkIssued lists up to maxExpiringIssued issued certificates that expire soon and have not
// been renewed.
func (m *Monitor) checkIssued(ctx context.Context, a *assessment) {
	list, count, err := m.Authority.Expirations.ExpiringSoon(ctx, maxExpiringIssued)
	if a.failed(problem.IssuedExpires, "read the issued certificates", err) {
		return
	}
	for _, e := range list {
		a.Needs = append(a.Needs, expiringCertificate(e, a.now))
	}
	if more := count - int64(len(list)); more > 0 {
		a.Report(problem.IssuedExpires, fmt.Sprintf("%d more issued certificates expire soon or have expired, and have not been renewed", more),
			"list them with `holdfast cert list --expiring 30d`")
	}
}

// checkStaleClients lists up to maxExpiringIssued programs that have kept an expired certificate.
func (m *Monitor) checkStaleClients(ctx context.Context, a *assessment) {
	list, err := m.Authority.StaleClients.List(ctx, maxExpiringIssued)
	a.failed(problem.IssuedExpires, "read the clients with expired certificates", err)
	for _, c := range list {
		a.Report(problem.IssuedExpires, fmt.Sprintf("client %q used its certificate until it expired at %s, and has not connected with a renewed certificate since", c.Name, c.NotAfter.Format(time.RFC3339)),
			"restart the program, and let `holdfast cert agent DIR --reload COMMAND` restart it after each renewal\nif the program was stopped, this problem ends 24 hours after the expiry")
	}
}

func expiringCertificate(e pkitypes.ExpiringCertificate, now time.Time) admintypes.StatusNeed {
	verb, names := "expires", ""
	if now.After(e.NotAfter) {
		verb = "expired"
	}
	if len(e.Names) > 0 {
		names = " (" + strings.Join(e.Names[:min(len(e.Names), 3)], ", ") + ")"
	}
	action := "on its host, run `holdfast cert renew DIR`, or run `holdfast cert agent DIR` to renew it automatically"
	if strings.HasPrefix(e.By, authority.ACMEAccount) {
		action = "check the ACME client on its host"
	}
	if e.UngrantedName != "" {
		hosts := ""
		if len(e.Names) > 0 {
			hosts = " --host HOSTS"
		}
		action = fmt.Sprintf("it cannot be renewed, because its grant does not allow its names. If its holder may use them, "+
			"run `holdfast ca grant %s --to WHO --profile %s --name %q%s`, and request a new certificate with that grant", e.Authority, e.Profile, e.UngrantedName, hosts)
	}
	if e.Over {
		action = "that CA no longer issues certificates: request a certificate from another CA"
	}
	return admintypes.Need(problem.IssuedExpires,
		fmt.Sprintf("certificate %s%s from CA %s %s on %s and has not been renewed; it was requested by %s", e.Subject, names, e.Authority, verb,
			e.NotAfter.UTC().Format("2006-01-02"), e.By),
		fmt.Sprintf("%s\nif the certificate is no longer needed, run `holdfast cert revoke %s %s --reason cessationOfOperation`", action, e.Authority, e.Serial))
}

// checkGrants lists up to maxExpiringIssued declared grants, and as many others, that are in use and
// expire soon. A grant without a name may be meant to expire, so it is only advice.
func (m *Monitor) checkGrants(ctx context.Context, a *assessment) {
	list, err := m.Authority.Expirations.ExpiringGrants(ctx)
	if a.failed(problem.GrantExpires, "read the grants", err) {
		return
	}
	var needs, advice []admintypes.StatusNeed
	for _, g := range list {
		verb := "expires"
		if !g.Active(a.now) {
			verb = "expired"
		}
		what := fmt.Sprintf("grant %s, with which %q requests certificates from CA %s, %s at %s", cmp.Or(g.Name, g.ID), g.To, g.Authority, verb, g.Expires.UTC().Format(time.RFC3339))
		if g.Name != "" {
			needs = append(needs, admintypes.Need(problem.GrantExpires, what,
				"in the file that declares the grant, set a later `expires` or a longer `ttl`, or `absent: true` if it is no longer needed. Then run `holdfast apply -f FILE`"))
		} else if g.Active(a.now) {
			advice = append(advice, admintypes.Need(problem.UndeclaredGrantExpires, what, "to extend it, apply its entry from `holdfast apply --export` with a later `expires`"))
		}
	}
	a.Needs = append(a.Needs, needs[:min(len(needs), maxExpiringIssued)]...)
	a.Advice = append(a.Advice, advice[:min(len(advice), maxExpiringIssued)]...)
}

// checkApply reports a file that `holdfast apply` could not apply. Its removals may be missing too.
func (m *Monitor) checkApply(ctx context.Context, a *assessment) {
	failed, err := m.Authority.FailedApplies(ctx)
	a.failed(problem.ApplyFailed, "read the outcome of the last apply", err)
	for _, last := range failed {
		a.Report(problem.ApplyFailed, fmt.Sprintf("since %s, the cluster does not match %s, so access that the file removes may still work: %s", last.Since.Format(time.RFC3339), last.File, last.Problem),
			"correct the file, or the value `apply` of the Helm chart, and apply it again\nif the file is no longer used, run `echo {} | holdfast apply -f -`")
	}
}

// maxUnrecorded is the maximum number of unrecorded certificates that the status lists.
const maxUnrecorded = 10

// checkUnrecorded lists the valid certificates that clients have used, and that this cluster
// has no record of issuing.
func (m *Monitor) checkUnrecorded(ctx context.Context, a *assessment) {
	list, err := m.Authority.Unrecorded.Accepted(ctx, maxUnrecorded+1)
	if a.failed(problem.Unrecorded, "read the unrecorded certificates", err) {
		return
	}
	for _, c := range list[:min(len(list), maxUnrecorded)] {
		a.Report(problem.Unrecorded, fmt.Sprintf("the %s certificate of %q was used, but this cluster has no record of issuing it", c.Kind, c.Subject),
			"if its holder should have access, issue a replacement first. Then run `holdfast credential revoke "+c.ID+"`")
	}
	if len(list) > maxUnrecorded {
		a.Report(problem.Unrecorded, "more unrecorded certificates were used", "list them with `holdfast credential list --by '(unrecorded)'`")
	}
}

// maxCollisions is the maximum number of colliding certificates that the status lists.
const maxCollisions = 10

// checkNames lists the client certificates whose requester chose the name of another subject or
// user. Such a certificate predates that identity, or was issued by an earlier release.
func (m *Monitor) checkNames(ctx context.Context, a *assessment) {
	list, err := m.Authority.Inventory.Collisions(ctx)
	if a.failed(problem.NameCollision, "check the common names of certificates", err) {
		return
	}
	for _, c := range list[:min(len(list), maxCollisions)] {
		a.Report(problem.NameCollision, fmt.Sprintf("name collision: %q holds a client certificate from CA %s with the common name %q, which belongs to another subject or user", c.By, c.Authority, c.Subject),
			"if its holder should have access, issue a replacement first. Then run `holdfast credential revoke "+c.ID+"`")
	}
	if len(list) > maxCollisions {
		a.Report(problem.NameCollision, "more client certificates have the name of another subject or user", "resolve the listed collisions to see the others")
	}
}

// checkKMSKeys lists the disabled keys with which a client has tried to decrypt, on any reachable
// member.
func (m *Monitor) checkKMSKeys(ctx context.Context, a *assessment) {
	var all []kmskeys.Refusal
	for _, r := range a.reports {
		all = append(all, r.KMSRefusals...)
	}
	refusals, err := m.KMSKeys.Unresolved(ctx, all)
	if a.failed(problem.KMSKeyDisabled, "read the disabled KMS keys", err) {
		return
	}
	for _, r := range refusals {
		a.Report(problem.KMSKeyDisabled, fmt.Sprintf("a client needs the disabled KMS key %s; refused decryptions: %d, most recently at %s", r.KeyID, r.Count, r.Last.UTC().Format(time.RFC3339)),
			fmt.Sprintf("if the client should be able to read its data, run `holdfast kms enable %s`; `holdfast audit show` identifies the client", r.KeyID))
	}
}
