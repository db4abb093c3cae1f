package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// RepeatWindow is how long a repeated request gets the same certificate again: clients repeat requests without an answer, and Docker Swarm
// sends each request twice.
const RepeatWindow = time.Minute

// SignRequest is a request to an authority for one certificate.
type SignRequest struct {
	Authority string
	Profile   string   // a name for ca.Policy.Form; for a role's issuer the name of the role, or empty
	CSR       []byte   // PKCS #10, PEM or DER; its names are used only if they are not set here
	Subject   certs.DN // nil: the request's
	Hosts     []string // names and addresses; nil: the request's
	Life      time.Duration

	via      string             // how it is obtained; empty: an admin asks
	workload *workload          // of an OIDC grant
	grant    string             // the id of the grant whose holder asks; empty: the caller may have all that the policy allows
	holder   policy.Certificate // that the request came with, if the principal does not say so: it must not be revoked
}

// Signed is an issued certificate whose record is committed.
type Signed struct {
	Chain    []*x509.Certificate // leaf first, then the issuers below the root
	Notes    []string            // parts of the request that are not in the certificate, for people
	Repeated bool                // the request was repeated within RepeatWindow: this is the certificate of the first one
	Named    *Named              // the authority that has issued it

	Renewable bool // its holder can renew it
}

// Signing certifies signing requests, for admins and for holders of grants.
type Signing struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	grants    *Grants
	uses      *Usage

	issuingCache issuingCache
	forgetting   forgetting // only Maintain uses it
}

// Sign issues a certificate on the request of an admin, or of the holder of a client certificate that has a grant. The authority's policy decides, the record is committed, and then the certificate is
// returned. A repeated request within RepeatWindow gets the same certificate.
func (s *Signing) Sign(ctx context.Context, who policy.Principal, r SignRequest) (*Signed, error) {
	if err := s.own.ready(); err != nil {
		return nil, err
	}
	if g, err := s.grants.grantOfClient(ctx, who, r.Authority); err != nil || g != nil {
		if err != nil {
			return nil, err
		}
		return s.Request(ctx, who, g, r)
	}
	if err := s.mayAdminister(who, actionIssue); err != nil {
		return nil, err
	}
	return s.sign(ctx, who, r)
}

// Enrol does the same for an edge that has checked by its own means (an ACME order, a manager's certificate) that who may have this
// certificate. The record names who as the issuer. It refuses principals with a revoked certificate, and never uses the cluster's own
// issuers.
func (s *Signing) Enrol(ctx context.Context, who policy.Principal, r SignRequest) (*Signed, error) {
	if s.own.roleNamed(r.Authority) != nil {
		s.o.Core.RecordRefusal(who, actionIssue, errNotAdmin)
		return nil, errNotAdmin
	}
	if who.Kind() == policy.System && strings.HasPrefix(who.Name(), ACMEAccount) {
		r.via = viaACME
	}
	return s.sign(ctx, who, r)
}

// repeatRecord is the row of a request that was answered.
type repeatRecord struct {
	Serial string    `json:"serial"`
	At     time.Time `json:"at"`
}

const (
	requestPrefix = "request/"
	requestEnd    = "request0"
	issuedPrefix  = "issued/"
)

func issuedKey(issuer, serial string) []byte { return []byte(issuedPrefix + issuer + "/" + serial) }

// issuedSpan returns the span of the certificates of an issuer, from a serial number on.
func issuedSpan(issuer, from string) storage.Span {
	return storage.Span{Start: issuedKey(issuer, from), End: []byte(issuedPrefix + issuer + "0")}
}

func (s *Signing) sign(ctx context.Context, who policy.Principal, r SignRequest) (*Signed, error) {
	if err := s.servesHolders(ctx); err != nil {
		return nil, err
	}
	csr, err := certs.ParseRequest(r.CSR)
	if err != nil {
		s.refused(ctx, who, actionIssue, err)
		return nil, err
	}
	tries := 5
	if r.grant != "" {
		tries = 100 // a grant that counts its certificates changes with each
	}
	for range tries {
		out, again, err := s.signOnce(ctx, who, r, csr)
		if err != nil {
			s.refused(ctx, who, actionIssue, err)
			return nil, err
		}
		if !again {
			return out, nil
		}
	}
	return nil, pkitypes.ErrMoved
}

func (s *Signing) signOnce(ctx context.Context, who policy.Principal, r SignRequest, csr *x509.CertificateRequest) (out *Signed, again bool, err error) {
	by, err := s.issuing(ctx, r.Authority)
	if err != nil {
		return nil, false, err
	}
	n, issuer := by.Named, by.digest
	form, err := n.profile(r.Profile)
	if err != nil {
		return nil, false, err
	}
	grant, err := s.grants.usable(ctx, r.grant)
	if err != nil {
		return nil, false, err
	}
	limits, holder := grant.limits(), grant.text()
	if r.workload != nil {
		limits, holder = &r.workload.limits, fmt.Sprintf("%s and the OIDC token of %q", holder, r.workload.subject)
	}
	key, err := s.signers.signer(ctx, n)
	if err != nil {
		return nil, false, err
	}
	asked := requestKey(issuer, r, csr)
	known, err := s.look(ctx, asked, true) // if this member is behind, the commit fails, and then it is not
	if err != nil {
		return nil, false, err
	}
	if out, err := s.repeated(ctx, n, known); err != nil || out != nil {
		return out, false, err
	}
	made, err := n.Policy.Certify(certs.Source{Now: s.o.Now(), Rand: s.o.Rand}, certs.Authority{Certificate: n.Certificate(), Signer: key, Above: n.Chain[1:], Paths: &by.paths},
		certs.Order{Form: form, Request: csr, Subject: r.Subject, Hosts: r.Hosts, Life: r.Life, CRLURLs: n.CRLURLs, IssuerURLs: n.IssuerURLs, OCSPURLs: n.OCSPURLs, Limits: limits})
	if err != nil {
		return nil, false, n.refusal(err)
	}
	i, err := s.issuanceOf(ctx, who, n, form, r, made, grant)
	if err != nil {
		return nil, false, err
	}
	if err := s.remember(i, n, asked, known); err != nil {
		return nil, false, err
	}
	done, err := s.records.keep(ctx, who, i, actionIssue, fmt.Sprintf("%s certificate %s of %v by the authority %s%s", form.Name, nameText(i.name), made.Subject, n.Name, holder))
	if err != nil || !done {
		return nil, !done, err
	}
	return &Signed{Chain: append([]*x509.Certificate{made.Leaf}, by.sent...), Notes: made.Notes, Named: n, Renewable: *i.record.Renewable}, false, nil
}

// issuanceOf describes a certificate that was signed on request, with what it depends on.
func (s *Signing) issuanceOf(ctx context.Context, who policy.Principal, n *Named, form certs.Form, r SignRequest, made *certs.Certificate, grant *grantRecord) (*issuance, error) {
	i := newIssuance(made.Leaf, n.Certificate(), form.Name, cmp.Or(r.via, viaAdmin), who)
	i.record.DN, i.record.Subject, i.record.Hosts = made.Subject.String(), made.Subject.CommonName(), made.Names
	shorter := r.Life != 0 && r.Life < time.Duration(n.Policy.For(form.Name).Life) // who asks for less than usual wants it to end
	i.record.Renewable = new(!shorter && i.record.needsProof() == nil)
	if err := s.grants.spend(grant, i, n); err != nil {
		return nil, err
	}
	if r.holder.Serial != "" {
		i.record.Parent = nameText(r.holder)
		i.add([]state.Compare{absent(state.RevokedKey(r.holder))})
	}
	switch {
	case form.Name == profileSwarmNode:
		return i, s.ofNode(ctx, n, r, made, i)
	case n.role == policy.RoleAdmin: // a standby renews its certificate this way if it cannot reach a public port
		return i, s.records.succeedCaller(ctx, i, who, func(own *issuedRecord) bool { return bytes.Contains(own.DER, made.Leaf.RawSubjectPublicKeyInfo) })
	}
	return i, nil
}

// remember makes a certificate of n the answer to repetitions of its request. known is the row asked.
func (s *Signing) remember(i *issuance, n *Named, asked []byte, known *mvcc.KV) error {
	repeat, err := putJSON(asked, repeatRecord{Serial: i.name.Serial, At: s.o.Now()})
	i.authority = n.Name
	i.add([]state.Compare{unchanged(asked, revisionOf(known))}, repeat)
	if n.Mode != pkitypes.ModeRole {
		i.add([]state.Compare{unchanged(authorityKey(n.Name), n.revision)})
	}
	return err
}

func revisionOf(kv *mvcc.KV) int64 {
	if kv == nil {
		return 0
	}
	return kv.ModRevision
}

// below returns the leaf and its issuers without the root, which clients already have.
func below(leaf *x509.Certificate, chain []*x509.Certificate) []*x509.Certificate {
	out := []*x509.Certificate{leaf}
	for _, c := range chain {
		if !certs.IsRoot(c) {
			out = append(out, c)
		}
	}
	return out
}

// requestKey returns the key of the row for a request. It depends on everything that affects the certificate.
func requestKey(issuer string, r SignRequest, csr *x509.CertificateRequest) []byte {
	h := sha256.New()
	parts := []string{issuer, r.Profile, string(csr.Raw), r.Subject.String(), fmt.Sprint(r.Subject == nil, r.Hosts == nil), strings.Join(r.Hosts, ","), r.Life.String()}
	if r.grant != "" {
		parts = append(parts, r.grant)
	}
	if r.workload != nil {
		parts = append(parts, r.workload.subject)
	}
	for _, part := range parts {
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return []byte(requestPrefix + hex.EncodeToString(h.Sum(nil)))
}

// repeated returns the certificate that the same request got within RepeatWindow; nil if there is none.
func (s *Signing) repeated(ctx context.Context, n *Named, known *mvcc.KV) (*Signed, error) {
	if known == nil {
		return nil, nil
	}
	var r repeatRecord
	if err := json.Unmarshal(known.Value, &r); err != nil {
		return nil, fmt.Errorf("the row %s: %w", known.Key, err)
	}
	if since := s.o.Now().Sub(r.At); since > RepeatWindow || since < 0 {
		return nil, nil
	}
	issuer := certs.KeyDigest(n.Certificate())
	revoked, err := s.row(ctx, state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: r.Serial}))
	if err != nil || revoked != nil {
		return nil, err
	}
	data, err := s.row(ctx, issuedKey(issuer, r.Serial))
	if err != nil || data == nil {
		return nil, err
	}
	var record issuedRecord
	if err := json.Unmarshal(data, &record); err != nil {
		return nil, fmt.Errorf("the row of the certificate %s: %w", r.Serial, err)
	}
	leaf, err := x509.ParseCertificate(record.DER)
	if err != nil {
		return nil, fmt.Errorf("the row of the certificate %s: %w", r.Serial, err)
	}
	return &Signed{Chain: below(leaf, n.Chain), Repeated: true, Named: n, Renewable: record.renewable(n)}, nil
}

// forgetting is how far forget is in its round over the rows of requests.
type forgetting struct {
	at   time.Time // when it last worked
	next string    // the request where it goes on; empty: it begins again
}

// forgetPage is how many rows one call of forget looks at: those of several seconds at the highest rate of signing.
const forgetPage = 20_000

// forget removes the rows of requests that are older than RepeatWindow.
func (s *Signing) forget(ctx context.Context) error {
	now, round := s.o.Now(), &s.forgetting
	if round.next == "" && now.Sub(round.at).Abs() < RepeatWindow/2 {
		return nil
	}
	span := storage.Span{Start: []byte(requestPrefix + round.next), End: []byte(requestEnd)}
	*round = forgetting{at: now}
	var old []*mvcc.KV
	seen := 0
	err := s.scan(ctx, span, true, func(kv *mvcc.KV) error {
		if seen++; seen > forgetPage {
			round.next = string(kv.Key[len(requestPrefix):])
			return errStop
		}
		var r repeatRecord
		if err := json.Unmarshal(kv.Value, &r); err != nil {
			return fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if now.Sub(r.At) > RepeatWindow {
			old = append(old, kv)
		}
		return nil
	})
	if err != nil && !errors.Is(err, errStop) {
		return err
	}
	return s.remove(ctx, old)
}

// Request issues a certificate to the holder of a grant, whom the caller has identified: for who, if that is somebody with a certificate. It does what
// Sign does for admins. An authority in the request must be that of the grant.
func (s *Signing) Request(ctx context.Context, who policy.Principal, g *Grant, r SignRequest) (*Signed, error) {
	if err := s.own.ready(); err != nil {
		return nil, err
	}
	if r.Authority != "" && r.Authority != g.Authority {
		err := certs.ErrLimits.WithHint("it is for the authority %s", g.Authority)
		s.refused(ctx, who, actionIssue, err)
		return nil, err
	}
	if r.Authority, r.grant, r.via = g.Authority, g.ID, viaGrant; g.OIDC != nil {
		if r.via = viaOIDC; r.workload == nil {
			return nil, noGrant()
		}
	}
	s.uses.NoteUse(string(grantKey(g.ID)))
	return s.sign(ctx, who, r)
}
