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
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	actionGrant  = "grant create"
	actionRevert = "grant revoke"
)

// GrantRequest describes the right of somebody who is no admin to request certificates from one authority.
type GrantRequest struct {
	Authority string
	To        string          // who gets it: a name for people, or the common name of a certificate
	Client    bool            // To is the common name of a certificate of the cluster's issuer client. Otherwise a token is made
	CFSSL     bool            // an auth key for cfssl is made instead of a token
	OIDC      *idtoken.Issuer // the holders are workloads with tokens of this issuer, and no token is made
	Limits    certs.Limits
	Life      time.Duration // of the grant, not of certificates
	Uses      int           // how many certificates may be issued; 0: any number
}

// Grant is such a right.
type Grant struct {
	ID        string          `json:"id"`
	Authority string          `json:"authority"`
	To        string          `json:"to"`
	Client    bool            `json:"client,omitempty"`
	CFSSL     bool            `json:"cfssl,omitempty"`
	AuthKey   []byte          `json:"-"` // for cfssl, a secret: only in a grant that was just made
	OIDC      *idtoken.Issuer `json:"oidc,omitempty"`
	Limits    certs.Limits    `json:"limits"`
	Created   time.Time       `json:"created"`
	By        string          `json:"by"`
	Parent    string          `json:"parent,omitempty"` // ISSUER/SERIAL of the certificate of By
	Expires   time.Time       `json:"expires"`
	Uses      int             `json:"uses,omitempty"` // 0: any number
	Used      int             `json:"used,omitempty"` // counted only if Uses is not 0
	Revoked   *time.Time      `json:"revoked,omitempty"`

	revision int64
}

// grantRecord is the row of a grant.
type grantRecord struct {
	Grant
	RevokedBy string `json:"revokedBy,omitempty"`
}

// Rows of grants: the grants themselves by id, the id of a client's grant by authority and common name, and the certificates of each grant.
const (
	grantPrefix   = "grant/"
	granteePrefix = "grantee/"
	grantedPrefix = "granted/"
	maxGrantLife  = 10 * 365 * 24 * time.Hour
)

func grantKey(id string) []byte { return []byte(grantPrefix + id) }

// grantTokenKey returns the key of a tokenRecord with the hash of a request token. It is among those of join tokens: a cluster that is restored from a
// backup accepts neither.
func grantTokenKey(id string) []byte { return []byte(tokenPrefix + "request/" + id) }

func granteeKey(authority, name string) []byte {
	sum := sha256.Sum256([]byte(name))
	return []byte(granteePrefix + authority + "/" + hex.EncodeToString(sum[:]))
}

func grantedKey(id string, c policy.Certificate) []byte {
	return []byte(grantedPrefix + id + "/" + c.Issuer + "/" + c.Serial)
}

// good returns an error unless certificates can be requested with g now.
func (g *Grant) good(now time.Time) error {
	if g.Revoked != nil || !now.Before(g.Expires) {
		return noGrant()
	}
	return nil
}

// open reports whether g is good and not used up.
func (g *Grant) open(now time.Time) bool {
	return g.good(now) == nil && (g.Uses == 0 || g.Used < g.Uses)
}

func noGrant() error {
	return pkitypes.ErrNoGrant.WithHint("ask an admin for another one (holdfast ca grant)")
}

// Grants keeps who may have certificates without being an admin, and finds a grant by token, client or CFSSL key.
type Grants struct {
	*base
	own       *ClusterIssuers
	directory *Directory
}

// Grant gives somebody the right to request certificates from an authority. The token is empty for the holder of a client certificate or an auth key; of others only
// the hash is stored. The limits can only narrow the authority's policy, which counts as it is at each request.
func (gs *Grants) Grant(ctx context.Context, who policy.Principal, r GrantRequest) (*Grant, certs.Token, error) {
	none := certs.Token{}
	if err := gs.mayAdminister(who, actionGrant); err != nil {
		return nil, none, err
	}
	n, err := gs.directory.Lookup(ctx, r.Authority)
	if err != nil {
		return nil, none, err
	}
	switch {
	case n.Mode == pkitypes.ModeRole || n.Mode == pkitypes.ModeRoot:
		return nil, none, pkitypes.ErrBadRequest.WithHint("%s is the cluster's own, whose certificates give rights in it: only admins issue them", n.Name)
	case !n.certify:
		return nil, none, pkitypes.ErrBadRequest.WithHint("%s is replaced, or replaces another one: name %s", n.Name, n.successor())
	case n.Ended != nil:
		return nil, none, pkitypes.ErrEnded
	case n.Certificate() == nil:
		return nil, none, pkitypes.ErrWaiting
	case len(r.To) == 0 || len(r.To) > 64 || strings.ContainsFunc(r.To, func(c rune) bool { return c < ' ' || c == 0x7f }):
		return nil, none, pkitypes.ErrBadRequest.WithHint("say who gets the right, in 1 to 64 characters")
	case r.Life <= 0 || r.Life > maxGrantLife:
		return nil, none, pkitypes.ErrBadRequest.WithHint("a grant lasts between a second and 10 years")
	case r.Client && r.CFSSL, r.OIDC != nil && (r.Client || r.CFSSL):
		return nil, none, pkitypes.ErrBadRequest.WithHint("a grant is for only one of a client certificate, cfssl and an OIDC issuer")
	case r.Uses < 0:
		return nil, none, pkitypes.ErrBadRequest.WithHint("the number of certificates cannot be negative")
	}
	own, err := certs.SubjectOf(n.Certificate())
	if err != nil {
		return nil, none, err
	}
	now := gs.o.Now().UTC().Truncate(time.Second)
	record := grantRecord{Grant: Grant{
		Authority: n.Name, To: r.To, Client: r.Client, CFSSL: r.CFSSL, OIDC: r.OIDC, Created: now, By: who.String(), Parent: ParentOf(who), Expires: now.Add(r.Life), Uses: r.Uses,
	}}
	if r.OIDC == nil {
		record.Limits, err = n.Policy.Limit(r.Limits, r.To, own)
	} else if record.Limits, err = limitWorkloads(&n.Policy, r, own); err == nil {
		err = gs.o.Tokens.Reach(ctx, r.OIDC)
	}
	if err != nil {
		return nil, none, err
	}
	endpoints := gs.o.AllEndpoints()
	token, err := certs.NewRequestToken(gs.o.Rand, certs.RootDigest(gs.own.Root()), endpoints[:min(len(endpoints), 16)])
	if err != nil {
		return nil, none, err
	}
	record.ID = fmt.Sprintf("%016x", token.ID)
	if r.Client || r.CFSSL || r.OIDC != nil {
		token = none
	}
	return gs.keepGrant(ctx, who, &record, token)
}

func (gs *Grants) keepGrant(ctx context.Context, who policy.Principal, r *grantRecord, token certs.Token) (*Grant, certs.Token, error) {
	row, err := putJSON(grantKey(r.ID), r)
	if err != nil {
		return nil, token, err
	}
	puts, conditions := []*state.Put{row}, []state.Compare{absent(row.Key)}
	switch {
	case r.CFSSL:
		secret, err := gs.newAuthKey(ctx, &r.Grant)
		if err != nil {
			return nil, token, err
		}
		puts = append(puts, secret)
	case r.OIDC != nil:
		index, err := gs.indexOIDC(ctx, &r.Grant)
		if err != nil {
			return nil, token, err
		}
		puts = append(puts, index)
	case !r.Client:
		hash := token.Hash()
		secret, err := putJSON(grantTokenKey(r.ID), tokenRecord{Hash: hash[:], Expires: r.Expires, By: r.By})
		if err != nil {
			return nil, token, err
		}
		puts = append(puts, secret)
	default:
		key := granteeKey(r.Authority, r.To)
		kv, err := gs.kv(ctx, key)
		if err != nil {
			return nil, token, err
		}
		if kv != nil {
			old, err := gs.FindGrant(ctx, string(kv.Value))
			if err != nil {
				return nil, token, err
			}
			if old.open(gs.o.Now()) {
				return nil, token, pkitypes.ErrGrantExists.WithHint("revoke it first: holdfast ca revoke-grant %s", old.ID)
			}
		}
		puts, conditions = append(puts, put(key, []byte(r.ID))), append(conditions, unchanged(key, revisionOf(kv)))
	}
	limits, err := json.Marshal(r.Limits)
	if err != nil {
		return nil, token, err
	}
	if i := r.OIDC; i != nil {
		limits = fmt.Appendf(limits, ", with OIDC tokens of %q for %q and the claims %q", i.URL, i.Audience, i.Claims)
	}
	if err := gs.o.Core.RecordControl(who, actionGrant, fmt.Sprintf("%s, for %s, from the authority %s until %s: %s", r.ID, r.To, r.Authority, r.Expires.Format(time.RFC3339), limits)); err != nil {
		return nil, token, err
	}
	done, err := gs.commit(ctx, who, conditions, puts...)
	if err == nil && !done {
		err = pkitypes.ErrMoved
	}
	return &r.Grant, token, err
}

// FindGrant returns a grant by its id. It does not ask who wants to use it: a caller that has identified a holder by its own means may do so.
func (gs *Grants) FindGrant(ctx context.Context, id string) (*Grant, error) {
	r, err := gs.grant(ctx, id)
	if err != nil {
		return nil, err
	}
	return &r.Grant, nil
}

func (gs *Grants) grant(ctx context.Context, id string) (*grantRecord, error) {
	if len(id) != 16 || strings.Trim(id, "0123456789abcdef") != "" {
		return nil, pkitypes.ErrNoSuchGrant.WithHint("an id has 16 digits; see: holdfast ca grants")
	}
	kv, err := gs.kv(ctx, grantKey(id))
	if err != nil {
		return nil, err
	}
	if kv == nil {
		return nil, pkitypes.ErrNoSuchGrant.WithHint("see: holdfast ca grants")
	}
	return parseGrant(kv)
}

func parseGrant(kv *mvcc.KV) (*grantRecord, error) {
	r := new(grantRecord)
	if err := json.Unmarshal(kv.Value, r); err != nil {
		return nil, fmt.Errorf("the row %s: %w", kv.Key, err)
	}
	r.revision = kv.ModRevision
	r.Limits.Named = r.Limits.Named || !slices.Equal(r.Limits.Names, []string{r.To}) // earlier releases do not store it
	return r, nil
}

// GrantOfToken returns the grant of a request token.
func (gs *Grants) GrantOfToken(ctx context.Context, token certs.Token) (*Grant, error) {
	id := fmt.Sprintf("%016x", token.ID)
	Show(ctx, token.String(), false)
	data, err := gs.row(ctx, grantTokenKey(id))
	if err != nil {
		return nil, err
	}
	if data == nil {
		return nil, noGrant()
	}
	var record tokenRecord
	if err := json.Unmarshal(data, &record); err != nil {
		return nil, fmt.Errorf("the row of %v: %w", token, err)
	}
	if len(record.Hash) != sha256.Size || !token.Matches([sha256.Size]byte(record.Hash)) {
		return nil, noGrant()
	}
	g, err := gs.FindGrant(ctx, id)
	if err != nil {
		return nil, err
	}
	showGrant(ctx, g)
	return g, g.good(gs.o.Now())
}

// grantOfClient returns the grant of the holder of a client certificate; nil if it has none.
func (gs *Grants) grantOfClient(ctx context.Context, who policy.Principal, authority string) (*Grant, error) {
	if who.Kind() != policy.Holder || who.Role() != policy.RoleClient {
		return nil, nil
	}
	return gs.grantOfName(ctx, who.Name(), authority)
}

// grantOfName returns the grant of the holders of client certificates with a common name; nil if there is none.
func (gs *Grants) grantOfName(ctx context.Context, name, authority string) (*Grant, error) {
	if name == "" || !validName(authority) {
		return nil, nil
	}
	id, err := gs.row(ctx, granteeKey(authority, name))
	if err != nil || id == nil {
		return nil, err
	}
	g, err := gs.FindGrant(ctx, string(id))
	if err != nil || !g.Client || g.To != name || g.Authority != authority || g.good(gs.o.Now()) != nil {
		return nil, err
	}
	return g, nil
}

// MayHave returns an error unless a grant allows a certificate of a profile for host names and addresses now: before there is a key and a request.
// Request checks everything again.
func (gs *Grants) MayHave(ctx context.Context, g *Grant, profile string, hosts []string) error {
	n, form, err := gs.under(ctx, g, profile)
	if err != nil {
		return err
	}
	return n.refusal(n.Policy.CheckNames(&g.Limits, form, hosts))
}

// under returns the authority and the profile for a request with a grant.
func (gs *Grants) under(ctx context.Context, g *Grant, profile string) (n *Named, form certs.Form, err error) {
	if err := g.good(gs.o.Now()); err != nil {
		return nil, form, err
	}
	if n, err = gs.directory.Lookup(ctx, g.Authority); err == nil {
		form, err = n.profile(profile)
	}
	return n, form, err
}

// usable returns the grant with which somebody requests a certificate now; nil if the caller needs none.
func (gs *Grants) usable(ctx context.Context, id string) (*grantRecord, error) {
	if id == "" {
		return nil, nil
	}
	r, err := gs.grant(ctx, id)
	if err == nil {
		err = r.good(gs.o.Now())
	}
	return r, err
}

func (r *grantRecord) limits() *certs.Limits {
	if r == nil {
		return nil
	}
	return &r.Limits
}

// text is the part of an audit line about a certificate that names the grant.
func (r *grantRecord) text() string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf(", for %s with the grant %s", r.To, r.ID)
}

// spend completes a certificate that is issued with a grant. A grant that counts its certificates
// changes with each; others do not, so that many can use them at once.
func (gs *Grants) spend(r *grantRecord, i *issuance, n *Named) error {
	if r == nil {
		return nil
	}
	i.record.By, i.record.Grant = r.To, r.ID
	if r.Limits.MaxLife < n.Policy.For(i.record.Profile).Life { // the certificate is meant to end: see SignRequest.Life
		i.record.Renewable = new(bool)
	}
	i.add([]state.Compare{unchanged(grantKey(r.ID), r.revision)}, put(grantedKey(r.ID, i.name), nil))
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

// inherit completes the renewal of a certificate that was issued with a grant. The grant may have
// expired, but it must not be revoked, and its limits must allow the certificate.
func (gs *Grants) inherit(ctx context.Context, i *issuance, form certs.Form) error {
	id := i.record.Grant
	if id == "" {
		return nil
	}
	r, err := gs.grant(ctx, id)
	if errors.Is(err, pkitypes.ErrNoSuchGrant) || err == nil && r.Revoked != nil {
		err = pkitypes.ErrGrantRevoked.WithHint("ask an admin: holdfast ca grant")
	}
	if err != nil {
		return err
	}
	i.add([]state.Compare{unchanged(grantKey(id), r.revision)}, put(grantedKey(id, i.name), nil))
	return r.Limits.AllowRenewal(form, i.leaf)
}

// GrantPage is a page of grants, by id. Next is the start of the next page; it is empty on the last one.
type GrantPage struct {
	Grants []Grant `json:"grants"`
	Next   string  `json:"next,omitempty"`
}

// Grants lists the grants of an authority, or of all if the name is empty, from an id on.
func (gs *Grants) Grants(ctx context.Context, authority, from string) (*GrantPage, error) {
	out, seen := &GrantPage{Grants: []Grant{}}, 0
	err := gs.scan(ctx, storage.Span{Start: grantKey(from), End: []byte("grant0")}, false, func(kv *mvcc.KV) error {
		r, err := parseGrant(kv)
		if err != nil {
			return err
		}
		if seen++; seen > 10*scanPage || len(out.Grants) == scanPage {
			out.Next = r.ID
			return errStop
		}
		if authority == "" || r.Authority == authority {
			out.Grants = append(out.Grants, r.Grant)
		}
		return nil
	})
	if errors.Is(err, errStop) {
		err = nil
	}
	return out, err
}

// RevokeGrant ends a grant: nothing is requested with it any more, and what was issued with it is not renewed.
func (gs *Grants) RevokeGrant(ctx context.Context, who policy.Principal, id string) (*Grant, error) {
	if err := gs.mayAdminister(who, actionRevert); err != nil {
		return nil, err
	}
	for range 100 { // each certificate that is issued meanwhile may change the row
		r, err := gs.grant(ctx, id)
		if err != nil || r.Revoked != nil {
			return &r.orNone().Grant, err
		}
		if err := gs.o.Core.RecordControl(who, actionRevert, fmt.Sprintf("%s, for %s, from the authority %s", r.ID, r.To, r.Authority)); err != nil {
			return nil, err
		}
		now := gs.o.Now().UTC().Truncate(time.Second)
		r.Revoked, r.RevokedBy = &now, who.String()
		row, err := putJSON(grantKey(id), r)
		if err != nil {
			return nil, err
		}
		done, err := gs.commit(ctx, who, []state.Compare{unchanged(row.Key, r.revision)}, row)
		if err != nil || done {
			return &r.Grant, err
		}
	}
	return nil, pkitypes.ErrMoved
}

func (r *grantRecord) orNone() *grantRecord {
	if r == nil {
		return new(grantRecord)
	}
	return r
}

// grantedPage is how many certificates one call of RevokeGranted looks at: each is a write of its own.
const grantedPage = 100
