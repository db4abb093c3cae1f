package certificates

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// reason is a revocation reason in the form.
type reason struct{ Name, Title string }

// reasons returns the RFC 5280 reasons that apply to a single certificate.
func reasons() []reason {
	return []reason{
		{"unspecified", "Unspecified"},
		{"keyCompromise", "Key compromised"},
		{"superseded", "Superseded (keeps its renewals)"},
		{"cessationOfOperation", "No longer in use"},
		{"affiliationChanged", "Affiliation changed"},
		{"privilegeWithdrawn", "Privilege withdrawn"},
	}
}

// revokePage is the data of the template "revoke".
type revokePage struct {
	pkitypes.RevocationPreview
	Selected pkitypes.ListedCertificate
	CA       string // its current generation, which revokes for all generations
	Reason   string
	Reasons  []reason
	Open     openConnections
	Conflict bool // the submitted preview was out of date
}

// Pending returns the certificates that are not revoked yet.
func (p revokePage) Pending() []pkitypes.ListedCertificate {
	return slices.DeleteFunc(slices.Clone(p.Certificates), func(c pkitypes.ListedCertificate) bool { return c.RevokedAt != nil })
}

func serialsOf(certificates []pkitypes.ListedCertificate) []string {
	var serials []string
	for _, c := range certificates {
		serials = append(serials, c.Serial)
	}
	return serials
}

// Version identifies what the user confirms: the certificates, and whether it takes force.
func (p revokePage) Version() string { return fmt.Sprint(serialsOf(p.Pending()), p.Essential()) }

// Essential reports whether the cluster refuses the revocation unless it is forced.
func (p revokePage) Essential() bool { return p.LastAdmin || p.Quorum }

// Command returns the words of the equivalent command. It omits --force, so that the command is
// safe to copy.
func (p revokePage) Command() []string {
	words := []string{"cert", "revoke", p.CA, p.Selected.Serial}
	if p.Reason != "unspecified" {
		words = append(words, "--reason", p.Reason)
	}
	return words
}

// builtIn reports whether ca is one of the cluster's issuers, whose certificates only members check.
func builtIn(ca string) bool {
	return slices.Contains(slices.Collect(maps.Values(authority.Roles())), baseName(ca))
}

// BuiltIn reports whether the certificate comes from one of the cluster's issuers.
func (p revokePage) BuiltIn() bool { return builtIn(p.CA) }

// dryRun asks the cluster what the revocation in the query or the form of r would do.
func dryRun(ctx context.Context, r *web.Request) (revokePage, error) {
	name, err := requested(r)
	if err != nil {
		return revokePage{}, err
	}
	p := revokePage{CA: baseName(name.Authority), Reason: cmp.Or(r.FormValue("reason"), "unspecified"), Reasons: reasons()}
	if !slices.ContainsFunc(p.Reasons, func(known reason) bool { return known.Name == p.Reason }) {
		return p, web.Invalid("the revocation reason is unknown", "open the certificate, and choose a reason from the list")
	}
	body := admintypes.TryRevokeBody{Serial: name.Serial, Reason: p.Reason}
	if p.RevocationPreview, err = api.TryRevoke.At(p.CA).Call(ctx, r.Cluster, body); err != nil {
		return p, err
	}
	if len(p.Certificates) == 0 {
		return p, pkitypes.ErrNoSuchCertificate
	}
	p.Selected = p.Certificates[0]
	return p, nil
}

func previewRevocation(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	p, err := dryRun(ctx, r)
	if err != nil {
		return web.View{}, err
	}
	return p.view(ctx, r), nil
}

func (p revokePage) view(ctx context.Context, r *web.Request) web.View {
	p.Open = connectionsOf(ctx, r, p.Certificates...)
	// The page does not refresh, because the user confirms what it shows.
	return web.View{Template: "revoke", Title: "Revoke " + nameOf(p.Selected), Data: p}
}

func revoke(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	p, err := dryRun(ctx, r)
	if err != nil {
		return web.View{}, err
	}
	if r.PostFormValue("expected") != p.Version() {
		p.Conflict = true
		return p.view(ctx, r), nil
	}

	notice := fmt.Sprintf("Revoked %s with the reason %s.", web.Shorten(80, nameOf(p.Selected)), p.Reason)
	body := admintypes.RevokeBody{Serial: p.Selected.Serial, Reason: p.Reason, Force: r.PostFormValue("force") != ""}
	answer, err := api.Revoke.At(p.CA).Call(ctx, r.Cluster, body)
	if err != nil {
		// Revoking the caller's certificate closes the connection before the response, and the
		// retry is refused. As after an outage, only the check can tell the result.
		state := web.ProblemOf(err).State
		if state != "unavailable" && (!p.Own || !p.Permitted || state != "denied") {
			return web.View{}, err
		}
		notice = fmt.Sprintf("The cluster has not confirmed the revocation of %s.", web.Shorten(80, nameOf(p.Selected)))
	}

	serials := serialsOf(p.Certificates)
	for _, done := range answer.Revoked { // a renewal may have committed since the dry run
		if !slices.Contains(serials, done.Serial) {
			serials = append(serials, done.Serial)
		}
	}
	flag := map[bool]string{true: "1"}
	result := web.URL("certificates/revoked", "ca", p.CA, "serials", strings.Join(serials, ","), "own", flag[p.Own], "taken-over", flag[p.TakenOver])
	if p.TakenOver {
		notice += " Repeat it in the cluster that has taken over."
	}
	return web.View{Redirect: result, Notice: notice}, nil
}

// checkPage is the data of the template "revoked".
type checkPage struct {
	CA                      string
	Certificates            []pkitypes.ListedCertificate
	Unrevoked               int // including certificates without a record
	Open                    openConnections
	Own, BuiltIn, TakenOver bool
	Problem                 *web.Problem // why the result is unknown
}

// Reasons returns the reasons that the cluster has recorded.
func (p checkPage) Reasons() string {
	var recorded []string
	for _, c := range p.Certificates {
		if c.RevokedAt != nil && !slices.Contains(recorded, c.Reason) {
			recorded = append(recorded, c.Reason)
		}
	}
	return strings.Join(recorded, ", ")
}

// checkRevocation reports the result of a revocation from the cluster's current state.
func checkRevocation(r *web.Request) (web.View, error) {
	ca := baseName(r.FormValue("ca"))
	p := checkPage{CA: ca, BuiltIn: builtIn(ca), Own: r.FormValue("own") != "", TakenOver: r.FormValue("taken-over") != ""}
	var names []pkitypes.CertificateName
	for serial := range strings.SplitSeq(r.FormValue("serials"), ",") {
		names = append(names, pkitypes.CertificateName{Authority: ca, Serial: serial})
	}
	ctx, cancel := r.Brief()
	defer cancel()
	v := web.View{Template: "revoked", Title: "Revocation", Data: &p}
	var err error
	if p.Certificates, err = find(ctx, r, names); err != nil {
		if p.Problem = web.ProblemOf(err); p.Problem.State != "unavailable" && (!p.Own || p.Problem.State != "denied") {
			return web.View{}, err
		}
		v.Refresh = refreshIdle
		return v, nil
	}
	p.Unrevoked = len(names)
	for _, c := range p.Certificates {
		if c.RevokedAt != nil {
			p.Unrevoked--
		}
	}
	switch p.Open = connectionsOf(ctx, r, p.Certificates...); {
	case p.Unrevoked > 0 || !p.Open.Complete():
		v.Refresh = refreshIdle
	case p.Open.Total > 0:
		v.Refresh = refreshBusy
	}
	return v, nil
}
