package authority

import (
	"context"
	"crypto/x509"
	"fmt"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// This file tracks the credential of a request at the public port, where callers have no principal.

// PublicRefusal is a refused request at the public port, for the audit log.
type PublicRefusal struct {
	Action, Remote, Reason string
	Credential             string // what was shown, without its secret
	Certificate            string // ISSUER/SERIAL, if that is a certificate of this cluster
	// Proven is true if the caller holds a credential that an admin has given out. Anybody can cause the other refusals.
	Proven bool
}

type attemptKey struct{}

// PublicRequest returns the context for one request at the public port. One goroutine may use it.
func PublicRequest(ctx context.Context) context.Context {
	return context.WithValue(ctx, attemptKey{}, new(PublicRefusal))
}

func attemptOf(ctx context.Context) *PublicRefusal {
	r, _ := ctx.Value(attemptKey{}).(*PublicRefusal)
	return r
}

// Show notes the credential of a request at the public port. A later call replaces an earlier one.
func Show(ctx context.Context, credential string, proven bool) {
	if r := attemptOf(ctx); r != nil {
		*r = PublicRefusal{Credential: credential, Proven: proven}
	}
}

// showCertificate is Show for a certificate. name is zero until its issuer and its key are verified.
func showCertificate(ctx context.Context, cert *x509.Certificate, name policy.Certificate) {
	Show(ctx, fmt.Sprintf("certificate %.40s of %.64q", cert.SerialNumber.Text(16), cert.Subject.CommonName), name.Serial != "")
	if r := attemptOf(ctx); r != nil && r.Proven {
		r.Certificate = nameText(name)
	}
}

func showGrant(ctx context.Context, g *Grant) {
	Show(ctx, fmt.Sprintf("grant %s to %q", g.ID, g.To), true)
}

// Refuse writes the refusal of a request at the public port to the audit log, if the request has
// shown a credential. An error that is no decision about the request is not a refusal.
func (b *base) Refuse(ctx context.Context, action, remote string, err error) {
	r, f := attemptOf(ctx), fault.From(err)
	if r == nil || r.Credential == "" || f == nil || b.o.Refused == nil || f.Kind == fault.Internal || f.Kind == fault.Unavailable || f.Kind == fault.Corrupt {
		return
	}
	r.Action, r.Remote, r.Reason = action, remote, f.Reason
	b.o.Refused(*r)
}

// refused records a refusal, unless the handler at the public port does that with Refuse.
func (b *base) refused(ctx context.Context, who policy.Principal, action string, err error) {
	if attemptOf(ctx) == nil {
		b.o.Core.RecordRefusal(who, action, err)
	}
}

// servesHolders returns an error for a request at the public port after a failover. This cluster
// does not learn what its successor revokes, and the successor would not know a new certificate.
func (b *base) servesHolders(ctx context.Context) error {
	if attemptOf(ctx) != nil && b.o.Core.TakenOver() {
		return pkitypes.ErrTakenOver.WithHint("send the request to the cluster that has taken over")
	}
	return nil
}
