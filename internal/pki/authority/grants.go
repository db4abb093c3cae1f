package authority

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	actionGrant       = "grant create"
	actionChangeGrant = "grant change"
	actionRevokeGrant = "grant revoke"
)

// GrantRequest describes a grant to create. A grant permits a non-admin to request certificates
// from one CA.
type GrantRequest struct {
	Authority string
	To        string          // the grantee: a descriptive name, or the common name of a certificate
	Client    bool            // To is the common name of a cluster client certificate, and no token is created
	CFSSL     bool            // create a cfssl auth key instead of a token
	OIDC      *idtoken.Issuer // grant access to workloads with tokens from this issuer; no request token is created
	Limits    certs.Limits
	Life      time.Duration // lifetime of the grant, not of its certificates
	Uses      int           // maximum number of certificates; 0 means unlimited

	// Name and Expires declare a grant; see admintypes.GrantBody.
	Name    string
	Expires time.Time

	Existing bool // see admintypes.GrantBody
}

// Check returns an error if r is invalid for any CA.
func (r *GrantRequest) Check(now time.Time) error {
	switch {
	case r.Name != "" && !validName(r.Name):
		return pkitypes.ErrBadRequest.WithHint("name the grant with 1 to 63 characters (a-z, 0-9 and -) that do not start or end with -")
	case r.Name != "" && !r.Client && r.OIDC == nil:
		return pkitypes.ErrBadRequest.WithHint("only a client grant or an OIDC grant can have a name")
	case !r.Expires.IsZero() && (r.Name == "" || r.Life != 0):
		return pkitypes.ErrBadRequest.WithHint("an expiry time requires a name, and replaces the lifetime")
	case len(r.To) == 0 || len(r.To) > 64 || strings.ContainsFunc(r.To, func(c rune) bool { return c < ' ' || c == 0x7f }):
		return pkitypes.ErrBadRequest.WithHint("specify the grantee as a name of 1 to 64 characters")
	case r.Life <= 0 && r.Expires.IsZero(), r.Expiry(now).Sub(now) > maxGrantLife:
		return pkitypes.ErrBadRequest.WithHint("the lifetime of a grant must be between 1 second and 10 years")
	case r.Client && r.CFSSL, r.OIDC != nil && (r.Client || r.CFSSL):
		return pkitypes.ErrBadRequest.WithHint("specify at most one of a client certificate, cfssl and an OIDC issuer")
	case r.Uses < 0:
		return pkitypes.ErrBadRequest.WithHint("the number of certificates cannot be negative")
	case isBuiltinName(r.Authority):
		return r.checkBuiltin()
	}
	return nil
}

// Limit returns the limits of the requested grant for a CA with the given policy and subject.
func (r *GrantRequest) Limit(p *certs.Policy, own certs.DN) (certs.Limits, error) {
	if r.OIDC != nil {
		return limitWorkloads(p, *r, own)
	}
	return p.Limit(r.Limits, r.To, own)
}

// grantRecord is the row of a grant.
type grantRecord struct {
	pkitypes.Grant
	RevokedBy string `json:"revokedBy,omitempty"`
	Updated   int64  `json:"updated,omitempty"` // orders the versions of a declared grant for a restore
	revision  int64
}

const maxGrantLife = 10 * 365 * 24 * time.Hour

func grantKey(id string) []byte { return []byte(caspace.GrantRows + id) }

// grantTokenKey returns the key of the tokenRecord that holds the hash of a request token. Request
// tokens share a prefix with join tokens, so a cluster restored from a backup accepts neither kind.
func grantTokenKey(id string) []byte { return []byte(caspace.TokenRows + "request/" + id) }

func granteeKey(authority, name string) []byte {
	sum := sha256.Sum256([]byte(name))
	return []byte(caspace.GranteeRows + authority + "/" + hex.EncodeToString(sum[:]))
}

func grantedKey(id string, c policy.Certificate) []byte {
	return []byte(caspace.GrantedRows + id + "/" + c.Issuer + "/" + c.Serial)
}

// checkActive returns an error if g has expired or been revoked.
func checkActive(g *pkitypes.Grant, now time.Time) error {
	if !g.Active(now) {
		return noGrant()
	}
	return nil
}

func noGrant() error {
	return pkitypes.ErrNoGrant.WithHint("ask an admin for a new grant (holdfast ca grant)")
}

// Grants stores the grants that let non-admins request certificates, and finds a grant by its
// token, client certificate or cfssl key.
type Grants struct {
	*base
	own       *ClusterIssuers
	directory *Directory

	wide wideGrantSearch
}

// Grant creates a grant to request certificates from a CA. The returned token is empty for client
// certificate, cfssl and OIDC grants. For token grants, only the token's hash is stored. The
// grant's limits can only narrow the CA's policy, which is evaluated again for each request.
func (gs *Grants) Grant(ctx context.Context, who policy.Principal, r GrantRequest) (*pkitypes.Grant, certs.Token, error) {
	none := certs.Token{}
	ctx, err := gs.permitOn(ctx, who, policy.CAManage, r.Authority, actionGrant)
	if err != nil {
		return nil, none, err
	}
	n, err := gs.directory.Lookup(ctx, r.Authority)
	if err != nil {
		return nil, none, err
	}
	switch {
	case n.builtin() && n.Name != ClientCA:
		return nil, none, r.checkBuiltin()
	case !n.certify:
		return nil, none, n.errNotCurrent()
	case n.Ended != nil:
		return nil, none, pkitypes.ErrDisabled
	case n.Certificate() == nil:
		return nil, none, pkitypes.ErrAwaitingCertificate
	}
	if err := r.Check(gs.o.Now()); err != nil {
		return nil, none, err
	}
	own, err := certs.SubjectOf(n.Certificate())
	if err != nil {
		return nil, none, err
	}
	now := gs.now()
	record := grantRecord{Grant: pkitypes.Grant{
		Authority: n.Name, To: r.To, Client: r.Client, CFSSL: r.CFSSL, OIDC: r.OIDC, Created: now, By: who.String(), Parent: ParentOf(who), Expires: now.Add(r.Life), Uses: r.Uses,
	}}
	if record.Limits, err = r.Limit(&n.Policy, own); err == nil && r.OIDC != nil {
		err = gs.o.Tokens.CheckReachable(ctx, r.OIDC)
	}
	if err != nil {
		return nil, none, err
	}
	if r.Existing {
		g, err := gs.existing(ctx, r, &record.Grant)
		return g, none, err
	}
	if r.Name != "" {
		g, err := gs.declare(ctx, who, r, &record)
		return g, none, err
	}
	endpoints := gs.o.AllEndpoints()
	if gs.o.Standbys != nil { // the token stays valid after a planned failover
		standbys, err := gs.o.Standbys()
		if err != nil {
			return nil, none, err
		}
		endpoints = slices.Concat(endpoints, standbys)
	}
	token, err := certs.NewRequestToken(gs.o.Rand, certs.RootDigest(gs.own.Root()), endpoints[:min(len(endpoints), 16)])
	if err != nil {
		return nil, none, err
	}
	record.ID = fmt.Sprintf("%016x", token.ID)
	if r.Client || r.CFSSL || r.OIDC != nil {
		token = none
	}
	g, err := gs.storeGrant(ctx, who, &record, token)
	return g, token, err
}

func (gs *Grants) storeGrant(ctx context.Context, who policy.Principal, r *grantRecord, token certs.Token) (*pkitypes.Grant, error) {
	row, err := putJSON(grantKey(r.ID), r)
	if err != nil {
		return nil, err
	}
	conditions := []state.Compare{caspace.Unchanged(row.Key, r.revision)}
	var holder *state.Put // the row through which the holder's requests find the grant
	switch {
	case r.CFSSL:
		holder, err = gs.newAuthKey(ctx, &r.Grant)
	case r.OIDC != nil:
		holder, err = gs.indexOIDC(ctx, &r.Grant)
	case !r.Client:
		hash := token.Hash()
		holder, err = putJSON(grantTokenKey(r.ID), tokenRecord{Hash: hash[:], Expires: r.Expires, By: r.By})
	default:
		key := granteeKey(r.Authority, r.To)
		kv, err := gs.space.Get(ctx, key, false)
		if err != nil {
			return nil, err
		}
		if kv != nil {
			old, err := gs.findGrant(ctx, string(kv.Value))
			if err != nil {
				return nil, err
			}
			if old.ID != r.ID && old.HasUsesLeft(gs.o.Now()) {
				return nil, pkitypes.ErrGrantExists.WithHint("revoke the existing grant first: holdfast ca revoke-grant %s", old.ID)
			}
		}
		holder, conditions = caspace.Put(key, []byte(r.ID)), append(conditions, caspace.Unchanged(key, caspace.Revision(kv)))
	}
	if err != nil {
		return nil, err
	}
	limits, err := json.Marshal(r.Limits)
	if err != nil {
		return nil, err
	}
	if i := r.OIDC; i != nil {
		limits = fmt.Appendf(limits, ", with OIDC tokens of %q for %q and the claims %q", i.URL, i.Audience, i.Claims)
	}
	action := actionGrant
	if r.revision != 0 {
		action = actionChangeGrant
	}
	if err := gs.o.Core.RecordControl(who, action, fmt.Sprintf("%s, for %s, from the authority %s until %s: %s", r.ID, r.To, r.Authority, r.Expires.Format(time.RFC3339), limits)); err != nil {
		return nil, err
	}
	return &r.Grant, committed(gs.commit(ctx, who, conditions, row, holder))
}

// findGrant returns the grant with the given ID. It performs no authentication, so a caller that
// uses the grant must already have identified its holder.
func (gs *Grants) findGrant(ctx context.Context, id string) (*grantRecord, error) {
	if len(id) != 16 || strings.Trim(id, "0123456789abcdef") != "" {
		return nil, pkitypes.ErrNoSuchGrant.WithHint("a grant ID has 16 hexadecimal digits; see: holdfast ca grants")
	}
	kv, err := gs.space.Get(ctx, grantKey(id), false)
	if err != nil {
		return nil, err
	}
	if kv == nil {
		return nil, pkitypes.ErrNoSuchGrant.WithHint("see: holdfast ca grants")
	}
	return parseGrant(kv)
}

// HeldBy returns the grants to a name whose ID is at least from, including revoked and expired grants.
func (gs *Grants) HeldBy(ctx context.Context, name, from string) (list []pkitypes.Grant, err error) {
	err = gs.byHolder.Scan(ctx, caspace.GrantRows, from, name, func(kv *mvcc.KV) error {
		g, err := parseGrant(kv)
		if err == nil && g.To == name {
			list = append(list, g.Grant)
		}
		return err
	})
	return list, err
}

// appliedGrant returns a grant from this member's local state, or nil if there is none.
func (b *base) appliedGrant(ctx context.Context, id string) (*grantRecord, error) {
	kv, err := b.space.Get(ctx, grantKey(id), true)
	if err != nil || kv == nil {
		return nil, err
	}
	return parseGrant(kv)
}

func parseGrant(kv *mvcc.KV) (*grantRecord, error) {
	r := new(grantRecord)
	if err := caspace.Decode(kv, r); err != nil {
		return nil, err
	}
	r.revision = kv.ModRevision
	r.Limits.Named = r.Limits.Named || !slices.Equal(r.Limits.Names, []string{r.To}) // earlier releases do not store this field
	return r, nil
}

// GrantOfToken returns the grant of a request token.
func (gs *Grants) GrantOfToken(ctx context.Context, token certs.Token) (*pkitypes.Grant, error) {
	id := fmt.Sprintf("%016x", token.ID)
	NoteCredential(ctx, token.String(), false)
	var record tokenRecord // has no hash if the token is unknown
	if _, err := gs.space.Load(ctx, grantTokenKey(id), false, &record); err != nil {
		return nil, err
	}
	if len(record.Hash) != sha256.Size || !token.Matches([sha256.Size]byte(record.Hash)) {
		return nil, noGrant()
	}
	g, err := gs.findGrant(ctx, id)
	if err != nil {
		return nil, err
	}
	noteGrant(ctx, &g.Grant)
	return &g.Grant, checkActive(&g.Grant, gs.o.Now())
}

// grantOfClient returns the grant for the holder of a client certificate, or nil if there is none.
func (gs *Grants) grantOfClient(ctx context.Context, who policy.Principal, authority string) (*pkitypes.Grant, error) {
	if who.Kind() != policy.Holder || who.Role() != policy.RoleClient {
		return nil, nil
	}
	return gs.grantOfName(ctx, who.Name(), authority)
}

// grantOfName returns the grant for client certificates with the given common name, or nil if there
// is none.
func (gs *Grants) grantOfName(ctx context.Context, name, authority string) (*pkitypes.Grant, error) {
	if name == "" || !validName(authority) {
		return nil, nil
	}
	id, err := gs.row(ctx, granteeKey(authority, name))
	if err != nil || id == nil {
		return nil, err
	}
	g, err := gs.findGrant(ctx, string(id))
	if err != nil || !g.Client || g.To != name || g.Authority != authority || !g.Active(gs.o.Now()) {
		return nil, err
	}
	return &g.Grant, nil
}

// usable returns the grant with the given ID, or an error if it is not active. It returns nil if id
// is empty, which means that the caller needs no grant.
func (gs *Grants) usable(ctx context.Context, id string) (*grantRecord, error) {
	if id == "" {
		return nil, nil
	}
	r, err := gs.findGrant(ctx, id)
	if err == nil {
		err = checkActive(&r.Grant, gs.o.Now())
	}
	return r, err
}

func (r *grantRecord) limits() *certs.Limits {
	if r == nil {
		return nil
	}
	return &r.Limits
}

// auditSuffix returns the suffix that identifies the grant in an audit event about a certificate.
func (r *grantRecord) auditSuffix() string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf(", for %s with the grant %s", r.To, r.ID)
}

// recordUse adds the grant's conditions and rows to the issuance of a certificate. The grant's row
// is updated only if the grant has a certificate limit, so unlimited grants can be used
// concurrently without conflicts.
func (gs *Grants) recordUse(r *grantRecord, i *issuance, n *CA) error {
	if r == nil {
		return nil
	}
	i.record.By, i.record.Grant = r.To, r.ID
	if r.Limits.MaxLife < n.Policy.For(i.record.Profile).Life { // the certificate is meant to expire; see SignRequest.Life
		i.record.Renewable = new(bool)
	}
	i.add([]state.Compare{caspace.Unchanged(grantKey(r.ID), r.revision)}, caspace.Put(grantedKey(r.ID, i.name), nil))
	if r.Uses == 0 {
		return nil
	}
	if r.Used >= r.Uses {
		return noGrant()
	}
	r.Used++
	row, err := putJSON(grantKey(r.ID), r)
	i.add(nil, row)
	return err
}

// inherit links a renewal to the grant under which the original certificate was issued. The grant
// may have expired, but it must not be revoked, and its limits must allow the certificate.
func (gs *Grants) inherit(ctx context.Context, i *issuance, form certs.Form) error {
	id := i.record.Grant
	if id == "" {
		return nil
	}
	r, err := gs.findGrant(ctx, id)
	if errors.Is(err, pkitypes.ErrNoSuchGrant) || err == nil && r.Revoked != nil {
		err = pkitypes.ErrGrantRevoked.WithHint("ask an admin for a new grant: holdfast ca grant")
	}
	if err != nil {
		return err
	}
	i.add([]state.Compare{caspace.Unchanged(grantKey(id), r.revision)}, caspace.Put(grantedKey(id, i.name), nil))
	return r.Limits.AllowRenewal(form, i.leaf)
}

// Grants lists the grants of a CA, starting at the ID from. If authority is empty, it lists the
// grants of all CAs.
func (gs *Grants) Grants(ctx context.Context, authority, from string) (*pkitypes.GrantPage, error) {
	out, seen := &pkitypes.GrantPage{Grants: []pkitypes.Grant{}}, 0
	err := gs.space.Scan(ctx, caspace.PrefixFrom(caspace.GrantRows, from), false, func(kv *mvcc.KV) error {
		r, err := parseGrant(kv)
		if err != nil {
			return err
		}
		if seen++; seen > 10*scanPage || len(out.Grants) == scanPage {
			out.Next = r.ID
			return caspace.ErrStop
		}
		if authority == "" || r.Authority == authority {
			r.Invalidated, err = gs.invalidated(ctx, &r.Grant)
			out.Grants = append(out.Grants, r.Grant)
		}
		return err
	})
	return out, err
}

// RevokeGrant revokes a grant. The grant can no longer be used, and the certificates issued under
// it can no longer be renewed.
func (gs *Grants) RevokeGrant(ctx context.Context, who policy.Principal, id string) (*pkitypes.Grant, error) {
	ctx, err := gs.permit(ctx, who, policy.CARevoke, actionRevokeGrant)
	if err != nil {
		return nil, err
	}
	for range 100 { // each concurrent issuance may modify the row
		r, err := gs.findGrant(ctx, id)
		if err != nil {
			return nil, err
		}
		if err := gs.o.Core.Require(who, rightOn(policy.CARevoke, r.Authority), actionRevokeGrant); err != nil {
			return nil, err
		}
		if r.Revoked != nil {
			return &r.Grant, nil
		}
		if err := gs.o.Core.RecordControl(who, actionRevokeGrant, fmt.Sprintf("%s, for %s, from the authority %s", r.ID, r.To, r.Authority)); err != nil {
			return nil, err
		}
		now := gs.now()
		r.Revoked, r.RevokedBy = &now, who.String()
		if done, err := gs.update(ctx, who, grantKey(id), r.revision, r); err != nil || done {
			return &r.Grant, err
		}
	}
	return nil, pkitypes.ErrConcurrentChange
}

// One call of RevokeGranted examines at most grantedScan certificates, of which at most grantedPage
// are unexpired. Each unexpired certificate needs a separate write.
const (
	grantedPage = 100
	grantedScan = 10_000
)
