package node

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/authority"
)

// authorityWarning is how long before its end an authority is reported: every client that trusts it needs another one.
const authorityWarning = 90 * 24 * time.Hour

// endingAuthorities lists the authorities that end soon. It reads this member's state, so it works without a quorum.
func (o *overview) endingAuthorities(ctx context.Context) (needs []StatusNeed) {
	if o.authority == nil || o.authority.Root() == nil {
		return nil
	}
	list, err := o.authority.AllApplied(ctx)
	if err != nil {
		return []StatusNeed{{Reason: needAuthority, What: fmt.Sprintf("the authorities cannot be read: %v", err), Remedy: "see the log of this member"}}
	}
	for _, a := range list {
		if need, ok := endingAuthority(a, o.env.Now()); ok {
			needs = append(needs, need)
		}
	}
	return needs
}

func endingAuthority(a *authority.Named, now time.Time) (StatusNeed, bool) {
	c := a.Certificate()
	if c == nil || a.Ended != nil || c.NotAfter.Sub(now) > min(authorityWarning, c.NotAfter.Sub(c.NotBefore)/4) {
		return StatusNeed{}, false
	}
	verb := "ends"
	if now.After(c.NotAfter) {
		verb = "has ended"
	}
	need := StatusNeed{Reason: needAuthority, What: fmt.Sprintf("the authority %s %s on %s, and no certificate of it outlives it", a.Name, verb, c.NotAfter.UTC().Format("2006-01-02"))}
	name, _, _ := strings.Cut(a.Name, ".")
	switch a.Mode {
	case authority.ModeRoot:
		need.Remedy = "replace it with `holdfast rotate ca services`, and then each internal authority: they end with it"
	case authority.ModeRole:
		need.Remedy = "it is the cluster's own: replace it with `holdfast rotate ca`, which cuts nobody off"
	case authority.ModeExternal:
		need.Remedy = "have its request signed again by the CA above it, then `holdfast ca accept`"
	case authority.ModeInternal, authority.ModeSelfSigned:
		need.Remedy = fmt.Sprintf("replace it with `holdfast rotate ca %s`; or make another one with `holdfast ca init`, have it trusted beside this one, and issue the certificates anew from it", name)
	}
	return need, true
}

// assessRemoved reports the access that the hosts of removed members still have.
func (o *overview) assessRemoved(ctx context.Context, s *Status) {
	if o.authority == nil || o.authority.Root() == nil {
		return
	}
	spared, err := o.authority.SparedAdmins(ctx)
	e, other := o.authority.Exposure(ctx)
	if err = cmp.Or(err, other); err != nil {
		s.Advice = append(s.Advice, StatusNeed{What: fmt.Sprintf("what removed members knew cannot be read: %v", err), Remedy: "see the log of this member"})
	}
	for _, a := range spared {
		s.Needs = append(s.Needs, StatusNeed{
			Reason: needRemovedHost,
			What:   fmt.Sprintf("the admin certificate %s on the host of the removed member %s is not revoked, because no other admin certificate is valid", a.Serial, a.Member),
			Remedy: "issue another one with `holdfast ca issue admin --name NAME --out DIR`; this one is then revoked automatically",
		})
	}
	if e == nil {
		return
	}
	if e.Public {
		s.Needs = append(s.Needs, StatusNeed{
			Reason: needRemovedHost,
			What:   fmt.Sprintf("ACME, EST and cfssl clients still trust the previous root, so the host of the removed member %s can pose as the public port", e.Member),
			Remedy: "run `holdfast rotate ca --finish` once these clients have the current root, and then remove the previous root from them; `holdfast rotate status` lists them",
		})
	}
	s.Advice = append(s.Advice, rotationAdvice(e))
}

// rotationAdvice asks for new keys after a member was removed. It is no need: only the operator knows where that member's disk has gone.
func rotationAdvice(e *authority.Exposure) StatusNeed {
	const most = 6
	what := strings.Join(e.What[:min(len(e.What), most)], ", ")
	if len(e.What) > most {
		what += fmt.Sprintf(" and %d more", len(e.What)-most)
	}
	advice := StatusNeed{
		What:   fmt.Sprintf("the member %s was removed on %s, and had keys that still count: %s", e.Member, e.At.Format(time.DateOnly), what),
		Remedy: "`holdfast rotate --all`, unless nobody can have its disk or memory; `holdfast rotate status` says how far that is",
	}
	if len(e.Credentials) > 0 {
		advice.Remedy += ". Replace these keys, and revoke them with `holdfast credential revoke ID`: " + strings.Join(e.Credentials[:min(len(e.Credentials), most)], ", ")
	}
	return advice
}

// maxEndingIssued is how many certificates the status names.
const maxEndingIssued = 10

// endingIssued lists the first of the certificates that authorities have issued, that end soon, and that nobody has renewed. It reads this
// member's state, so it works without a quorum.
func (o *overview) endingIssued(ctx context.Context) (needs []StatusNeed) {
	if o.authority == nil {
		return nil
	}
	list, count, err := o.authority.EndingSoon(ctx, maxEndingIssued)
	if err != nil {
		return []StatusNeed{{Reason: needIssued, What: fmt.Sprintf("the issued certificates cannot be read: %v", err), Remedy: "see the log of this member"}}
	}
	for _, e := range list {
		needs = append(needs, endingCertificate(e, o.env.Now()))
	}
	if more := count - int64(len(list)); more > 0 {
		needs = append(needs, StatusNeed{
			Reason: needIssued, What: fmt.Sprintf("%d more issued certificates end soon, or have ended, and nobody has renewed them", more),
			Remedy: "`holdfast ca certs --expiring 30d` lists what ends soon",
		})
	}
	return needs
}

func endingCertificate(e authority.Ending, now time.Time) StatusNeed {
	verb, names := "ends", ""
	if now.After(e.NotAfter) {
		verb = "has ended"
	}
	if len(e.Names) > 0 {
		names = " (" + strings.Join(e.Names[:min(len(e.Names), 3)], ", ") + ")"
	}
	way := "on its host: `holdfast ca renew DIR`, or `holdfast cert agent DIR`, which does it by itself"
	if strings.HasPrefix(e.By, authority.ACMEAccount) {
		way = "check the ACME client on its host"
	}
	if e.UngrantedName != "" {
		way = fmt.Sprintf("it cannot be renewed, because its grant does not allow its common name. If its holder may use that name, "+
			"run `holdfast ca grant %s --to WHO --profile %s --name %q`, and request a new certificate with that grant", e.Authority, e.Profile, e.UngrantedName)
	}
	if e.Over {
		way = "that authority has ended: issue one of another authority"
	}
	return StatusNeed{
		Reason: needIssued,
		What: fmt.Sprintf("the certificate %s%s of the authority %s %s on %s, and nobody has renewed it; %s asked for it", e.Subject, names, e.Authority, verb,
			e.NotAfter.UTC().Format("2006-01-02"), e.By),
		Remedy: fmt.Sprintf("%s; if nobody needs it any more: `holdfast ca revoke %s %s --reason cessationOfOperation`", way, e.Authority, e.Serial),
	}
}
