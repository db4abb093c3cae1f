package authority

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// RepeatWindow is the period in which a repeated request returns the same certificate. Clients
// retry requests that get no response, and Docker Swarm sends each request twice.
const RepeatWindow = time.Minute

// SignRequest is a request to a CA for one certificate.
type SignRequest struct {
	Authority string
	Profile   string   // a name for certs.Policy.Form; for a built-in issuer, the role name or empty
	CSR       []byte   // PKCS #10, PEM or DER; its names are used only if the fields below are nil
	Subject   certs.DN // nil means the subject of the CSR
	Hosts     []string // host names and IP addresses; nil means those in the CSR
	Life      time.Duration
	Existing  *x509.Certificate // see admintypes.SignBody

	via      string             // how the certificate is obtained; empty means viaAdmin
	workload *workload          // set for an OIDC grant
	grant    string             // ID of the requester's grant; if empty, only the CA's policy applies
	holder   policy.Certificate // the requester's certificate, if the principal does not carry it; must not be revoked
}

// Signed is an issued certificate whose record is committed.
type Signed struct {
	Chain    []*x509.Certificate // leaf first, then its issuers, excluding the root
	Subject  certs.DN            // subject of the leaf
	Notes    []string            // human-readable notes on parts of the request that were omitted
	Repeated bool                // the request was repeated within RepeatWindow, and this is the original certificate
	Named    *CA                 // the issuing CA

	Renewable bool // the holder can renew the certificate
}

// Signing issues certificates from CSRs for admins and grant holders.
type Signing struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers
	records   *records
	grants    *Grants
	uses      *Usage

	issuingCache issuingCache
	searching    sync.Mutex // see holdsPredecessor
	pruning      pruneState // used only by Maintain
}

// Sign issues a certificate to a caller that may use the CA, or to the holder of a client
// certificate that has a grant. It checks the request against the CA's policy and commits the
// record before it returns the certificate. A request that is repeated within RepeatWindow returns
// the same certificate.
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
	ctx, err := s.permitOn(ctx, who, policy.CAIssue, r.Authority, actionIssue)
	if err != nil {
		return nil, err
	}
	return s.sign(ctx, who, r)
}

// Enrol is like Sign for a protocol server that has already authorized the request, for example
// through an ACME order or a swarm manager's certificate. The record names who as the requester.
// Enrol rejects principals whose certificate is revoked, and never uses the built-in issuers.
func (s *Signing) Enrol(ctx context.Context, who policy.Principal, r SignRequest) (*Signed, error) {
	if s.own.roleCA(r.Authority) != nil {
		s.o.Core.RecordRefusal(who, actionIssue, errNotAdmin)
		return nil, errNotAdmin
	}
	if who.Kind() == policy.System && strings.HasPrefix(who.Name(), ACMEAccount) {
		r.via = viaACME
	}
	return s.sign(ctx, who, r)
}

// repeatRecord is the row that maps a completed request to its certificate.
type repeatRecord struct {
	Serial string    `json:"serial"`
	At     time.Time `json:"at"`
}

func issuedKey(issuer, serial string) []byte {
	return []byte(caspace.IssuedRows + issuer + "/" + serial)
}

// issuedSpan returns the span of an issuer's certificates, starting at the serial number from.
func issuedSpan(issuer, from string) storage.Span {
	return caspace.PrefixFrom(caspace.IssuedRows+issuer+"/", from)
}

func (s *Signing) sign(ctx context.Context, who policy.Principal, r SignRequest) (*Signed, error) {
	if err := s.checkNotFailedOver(ctx); err != nil {
		return nil, err
	}
	csr, err := certs.ParseRequest(r.CSR)
	if err != nil {
		s.auditRefusal(ctx, who, actionIssue, err)
		return nil, err
	}
	tries := 5
	if r.grant != "" {
		tries = 100 // a grant with a certificate limit changes on every issuance
	}
	for range tries {
		out, again, err := s.signOnce(ctx, who, r, csr)
		if err != nil {
			s.auditRefusal(ctx, who, actionIssue, err)
			return nil, err
		}
		if !again {
			return out, nil
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

func (s *Signing) signOnce(ctx context.Context, who policy.Principal, r SignRequest, csr *x509.CertificateRequest) (out *Signed, again bool, err error) {
	n, err := s.issuing(ctx, r.Authority)
	if err != nil {
		return nil, false, err
	}
	form, err := n.profile(r.Profile)
	if err != nil {
		return nil, false, err
	}
	grant, err := s.grants.usable(ctx, r.grant)
	if err != nil {
		return nil, false, err
	}
	limits, holder := grant.limits(), grant.auditSuffix()
	if r.workload != nil {
		limits, holder = &r.workload.limits, fmt.Sprintf("%s and the OIDC token of %q", holder, r.workload.subject)
	}
	order := certs.Order{Form: form, Request: csr, Subject: r.Subject, Hosts: r.Hosts, Life: r.Life, CRLURLs: n.CRLURLs, IssuerURLs: n.IssuerURLs, OCSPURLs: n.OCSPURLs, Limits: limits}
	if n.role == policy.RoleAdmin && r.Subject == nil && csr.Subject.CommonName == hostAdminName {
		order.Device = csr.Subject.SerialNumber // a standby renews its host's certificate; see hostAdminRequest
	}
	if r.Existing != nil {
		out, err := s.existing(ctx, n, order, r.Existing)
		return out, false, err
	}
	key, err := s.signers.signer(ctx, n)
	if err != nil {
		return nil, false, err
	}
	chain := s.chainOf(n)
	repeatKey := requestKey(chain.digest, r, csr)
	known, err := s.space.Get(ctx, repeatKey, true) // if this read is stale, the commit fails and the retry sees the row
	if err != nil {
		return nil, false, err
	}
	if out, err := s.repeated(ctx, n, known); err != nil || out != nil {
		return out, false, err
	}
	made, err := n.Policy.Certify(s.source(), chain.authority(key), order)
	if err != nil {
		return nil, false, n.withPolicyHint(err)
	}
	i, err := s.issuanceOf(ctx, who, n, form, r, made, grant)
	if err != nil {
		return nil, false, err
	}
	if err := s.remember(i, n, repeatKey, known); err != nil {
		return nil, false, err
	}
	done, err := s.records.keep(ctx, who, i, actionIssue, fmt.Sprintf("%s certificate %s of %v by the authority %s%s", form.Name, nameText(i.name), made.Subject, n.Name, holder))
	if err != nil || !done {
		return nil, !done, err
	}
	return &Signed{Chain: chain.after(made.Leaf), Subject: made.Subject, Notes: made.Notes, Named: n, Renewable: *i.record.Renewable}, false, nil
}

// issuanceOf builds the issuance for a certificate that was signed on request, including its commit
// conditions.
func (s *Signing) issuanceOf(ctx context.Context, who policy.Principal, n *CA, form certs.Form, r SignRequest, made *certs.Certificate, grant *grantRecord) (*issuance, error) {
	i := newIssuance(made.Leaf, n.Certificate(), form.Name, cmp.Or(r.via, viaAdmin), who)
	i.record.DN, i.record.Subject, i.record.Hosts = made.Subject.String(), made.Subject.CommonName(), made.Names
	shorter := r.Life != 0 && r.Life < time.Duration(n.Policy.For(form.Name).Life) // a shorter lifetime than the default means that the certificate should expire
	i.record.Renewable = new(!shorter && i.record.needsProof() == nil)
	i.record.Life = cmp.Or(certs.Duration(r.Life), n.Policy.For(form.Name).Life)
	if err := s.grants.recordUse(grant, i, n); err != nil {
		return nil, err
	}
	if err := s.refuseTakenName(ctx, n, i, grant); err != nil {
		return nil, err
	}
	if r.holder.Serial != "" {
		i.record.Parent = nameText(r.holder)
		i.add([]state.Compare{caspace.Absent(state.RevokedKey(r.holder))})
	}
	switch {
	case form.Name == profileSwarmNode:
		return i, s.recordNodeCertificate(ctx, n, r, made, i)
	case n.role == policy.RoleAdmin: // a standby renews its certificate this way if it cannot reach a public port
		return i, s.records.recordCallerRenewal(ctx, i, who, func(own *issuedRecord) bool { return bytes.Contains(own.DER, made.Leaf.RawSubjectPublicKeyInfo) })
	}
	return i, nil
}

// remember records i as the result for repetitions of its request. known is the current row at
// repeatKey, or nil.
func (s *Signing) remember(i *issuance, n *CA, repeatKey []byte, known *mvcc.KV) error {
	repeat, err := putJSON(repeatKey, repeatRecord{Serial: i.name.Serial, At: s.o.Now()})
	i.authority = n.Name
	i.add([]state.Compare{caspace.Unchanged(repeatKey, caspace.Revision(known))}, repeat)
	if n.Mode != pkitypes.ModeRole {
		i.add([]state.Compare{caspace.Unchanged(authorityKey(n.Name), n.revision)})
	}
	return err
}

// requestKey returns the key of the row for a request. It depends on everything that affects the
// certificate.
func requestKey(issuer string, r SignRequest, csr *x509.CertificateRequest) []byte {
	parts := []string{issuer, r.Profile, string(csr.Raw), r.Subject.String(), fmt.Sprint(r.Subject == nil, r.Hosts == nil), strings.Join(r.Hosts, ","), r.Life.String()}
	if r.grant != "" {
		parts = append(parts, r.grant)
	}
	if r.workload != nil {
		parts = append(parts, r.workload.subject)
	}
	return digestKey(caspace.RequestRows, parts...)
}

// digestKey returns a key that consists of prefix and a digest of the parts.
func digestKey(prefix string, parts ...string) []byte {
	h := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return hex.AppendEncode([]byte(prefix), h.Sum(nil))
}

// repeated returns the certificate that was issued for the same request within RepeatWindow, or nil
// if there is none.
func (s *Signing) repeated(ctx context.Context, n *CA, known *mvcc.KV) (*Signed, error) {
	if known == nil {
		return nil, nil
	}
	var r repeatRecord
	if err := caspace.Decode(known, &r); err != nil {
		return nil, err
	}
	if since := s.o.Now().Sub(r.At); since > RepeatWindow || since < 0 {
		return nil, nil
	}
	issuer := certs.KeyDigest(n.Certificate())
	revoked, err := s.row(ctx, state.RevokedKey(policy.Certificate{Issuer: issuer, Serial: r.Serial}))
	if err != nil || revoked != nil {
		return nil, err
	}
	var record issuedRecord
	if revision, err := s.space.Load(ctx, issuedKey(issuer, r.Serial), false, &record); err != nil || revision == 0 {
		return nil, err
	}
	leaf, err := pemfile.ParseCertificate(record.DER)
	if err != nil {
		return nil, fmt.Errorf("failed to decode the record of certificate %s: %w", r.Serial, err)
	}
	subject, err := certs.SubjectOf(leaf)
	if err != nil {
		return nil, err
	}
	return &Signed{Chain: s.chainOf(n).after(leaf), Subject: subject, Repeated: true, Named: n, Renewable: record.renewable(n)}, nil
}

// pruneState tracks the progress of pruneRequests through the request rows.
type pruneState struct {
	at   time.Time // time of the last run
	next string    // request at which to resume; empty starts a new pass
}

// prunePage is the maximum number of rows that one call of pruneRequests examines. The limit covers
// several seconds of requests at the peak signing rate.
const prunePage = 20_000

// pruneRequests deletes the request rows that are older than RepeatWindow.
func (s *Signing) pruneRequests(ctx context.Context) error {
	now, round := s.o.Now(), &s.pruning
	if round.next == "" && now.Sub(round.at).Abs() < RepeatWindow/2 {
		return nil
	}
	span := caspace.PrefixFrom(caspace.RequestRows, round.next)
	*round = pruneState{at: now}
	var old []*mvcc.KV
	seen := 0
	err := s.space.Scan(ctx, span, true, caspace.JSON(func(kv *mvcc.KV, r repeatRecord) error {
		if seen++; seen > prunePage {
			round.next = string(kv.Key[len(caspace.RequestRows):])
			return caspace.ErrStop
		}
		if now.Sub(r.At) > RepeatWindow {
			old = append(old, kv)
		}
		return nil
	}))
	if err != nil {
		return err
	}
	return s.remove(ctx, old)
}

// Request is like Sign for the holder of g, whom the caller must have authenticated. who identifies
// the holder if it has a certificate. If r specifies a CA, that CA must match the CA of the grant.
func (s *Signing) Request(ctx context.Context, who policy.Principal, g *pkitypes.Grant, r SignRequest) (*Signed, error) {
	if err := s.own.ready(); err != nil {
		return nil, err
	}
	if r.Authority != "" && r.Authority != g.Authority {
		err := certs.ErrLimits.WithHint("the grant is valid only for CA %s", g.Authority)
		s.auditRefusal(ctx, who, actionIssue, err)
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
