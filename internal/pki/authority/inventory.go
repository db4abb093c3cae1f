package authority

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// credentialKinds lists the kinds of credentials. The kind of a certificate from a built-in issuer
// is the name of that issuer.
func credentialKinds() []string {
	return append([]string{
		"admin", "client", "agent", "kms", kindCertificate, kindJoinToken, kindRequestToken, kindClientGrant, kindCFSSLKey, kindOIDCGrant,
		"acme-account", "acme-key", "consul-token", pkitypes.KindJoinSecret,
	}, pkitypes.ExportTargetKinds()...)
}

const (
	kindCertificate  = "certificate" // issued by a named CA
	kindJoinToken    = "join-token"
	kindRequestToken = "request-token"
	kindClientGrant  = "client-grant"
	kindCFSSLKey     = "cfssl-key"
	kindOIDCGrant    = "oidc-grant"
)

// CredentialRows describes a range of rows in SpaceCA that hold credentials of the given kinds.
type CredentialRows struct {
	Prefix string // ends with a slash
	Kinds  []string
	Shared bool // the range may contain credentials with Credential.Shared set
	// Names, if not nil, lists credentials that are not stored in SpaceCA, in order. Each of them
	// counts as a row without a value. If subject is not empty, Names may omit other subjects.
	Names func(ctx context.Context, subject string) ([]string, error)
	// Read describes the row whose key is Prefix followed by name. It returns nil if the row does
	// not grant access.
	Read func(ctx context.Context, name string, value []byte) (*pkitypes.Credential, error)

	indexed bool // holderIndex can read the rows
}

// span returns the key range of the rows, excluding keys before from.
func (r CredentialRows) span(from string) storage.Span {
	return storage.Span{Start: []byte(max(r.Prefix, from)), End: []byte(strings.TrimSuffix(r.Prefix, "/") + "0")}
}

// Inventory lists all credentials that currently grant access.
type Inventory struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	records   *records
	uses      *Usage

	search collisionSearch
}

// Credentials returns a page of credentials.
func (in *Inventory) Credentials(ctx context.Context, q pkitypes.CredentialQuery) (*pkitypes.CredentialPage, error) {
	return in.CredentialsOf(ctx, "", q)
}

// CredentialsOf is like Credentials, but may omit the credentials of other subjects unless subject is
// empty.
func (in *Inventory) CredentialsOf(ctx context.Context, subject string, q pkitypes.CredentialQuery) (*pkitypes.CredentialPage, error) {
	if q.Kind != "" && !slices.Contains(credentialKinds(), q.Kind) {
		return nil, pkitypes.ErrBadRequest.WithHint("use one of these credential kinds: %s", strings.Join(credentialKinds(), ", "))
	}
	sources, err := in.sources(ctx, q)
	if err != nil {
		return nil, err
	}
	created, err := in.createdBy(ctx, q)
	if err != nil {
		return nil, err
	}
	out, seen := &pkitypes.CredentialPage{Credentials: []pkitypes.Credential{}}, 0
	for _, rows := range sources {
		span := rows.span(q.From)
		if string(span.Start) >= string(span.End) {
			continue
		}
		err := in.scanRows(ctx, rows, span, subject, seen > 0, func(kv *mvcc.KV) error {
			if seen++; seen > searchPage || len(out.Credentials) == scanPage {
				out.Next = string(kv.Key)
				return caspace.ErrStop
			}
			c, err := rows.Read(ctx, string(kv.Key[len(rows.Prefix):]), kv.Value)
			if err != nil || c == nil || q.Kind != "" && c.Kind != q.Kind || q.Shared && !c.Shared {
				return err
			}
			if ok, err := created(c); err != nil || !ok {
				return err
			}
			used, err := in.uses.lastUse(ctx, string(kv.Key))
			if used.After(c.LastUsed) {
				c.LastUsed = used
			}
			out.Credentials = append(out.Credentials, *c)
			return err
		})
		if out.Next != "" { // the page is full
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return out, in.addExportTargets(ctx, q, created, out)
}

// scanRows calls f with each of the rows in span, except that it may omit other subjects.
func (in *Inventory) scanRows(ctx context.Context, rows CredentialRows, span storage.Span, subject string, local bool, f func(*mvcc.KV) error) error {
	if rows.indexed && subject != "" {
		return in.byHolder.Scan(ctx, rows.Prefix, string(span.Start[len(rows.Prefix):]), subject, f)
	}
	if rows.Names == nil {
		return in.space.Scan(ctx, span, local, f)
	}
	names, err := rows.Names(ctx, subject)
	for _, name := range names {
		if key := rows.Prefix + name; err == nil && key >= string(span.Start) {
			err = f(&mvcc.KV{Key: []byte(key)})
		}
	}
	return err
}

// sources returns the row ranges that can contain matches for q, in key order.
func (in *Inventory) sources(ctx context.Context, q pkitypes.CredentialQuery) ([]CredentialRows, error) {
	all := append(slices.Clone(in.o.Credentials),
		CredentialRows{Prefix: caspace.GrantRows, Kinds: []string{kindRequestToken, kindClientGrant, kindCFSSLKey, kindOIDCGrant}, Shared: true, Read: in.readGrant, indexed: true},
		CredentialRows{Prefix: caspace.TokenRows, Kinds: []string{kindJoinToken}, Read: in.readJoinToken},
		CredentialRows{Prefix: caspace.JoinSecretRows, Kinds: []string{pkitypes.KindJoinSecret}, Shared: true, Read: readJoinSecret},
	)
	current, err := in.directory.all(ctx, true)
	if err != nil {
		return nil, err
	}
	for _, n := range current {
		if !n.builtin() && n.Certificate() != nil {
			all = append(all, exportRows(n))
		}
		if q.Shared || n.Name != n.baseName() || n.Mode == pkitypes.ModeRoot || n.role == policy.RoleMember || n.Certificate() == nil {
			continue
		}
		generations, err := in.directory.revocable(ctx, n)
		if err != nil {
			return nil, err
		}
		brief := n.Mode != pkitypes.ModeRole && q.Kind == "" && q.By == "" && len(q.Admins) == 0
		for _, g := range generations {
			all = append(all, in.certificates(n, g, brief))
		}
	}
	all = slices.DeleteFunc(all, func(r CredentialRows) bool {
		return q.Kind != "" && !slices.Contains(r.Kinds, q.Kind) || q.Shared && !r.Shared || q.ExportTargets && !slices.Contains(pkitypes.ExportTargetKinds(), r.Kinds[0])
	})
	slices.SortStableFunc(all, func(a, b CredentialRows) int { return cmp.Compare(a.Prefix, b.Prefix) })
	return slices.CompactFunc(all, func(a, b CredentialRows) bool { return a.Prefix == b.Prefix }), nil
}

// certificates returns the row range of the certificates issued by one generation of n. If brief is
// true, the range has one credential for each holder that can obtain another certificate, except that a
// grant stands for all of its certificates.
func (in *Inventory) certificates(n, generation *CA, brief bool) CredentialRows {
	issuer, kind := certs.KeyDigest(generation.Certificate()), kindCertificate
	if n.Mode == pkitypes.ModeRole {
		kind = n.Name
	}
	read := func(ctx context.Context, serial string, value []byte) (*pkitypes.Credential, error) {
		name, r := policy.Certificate{Issuer: issuer, Serial: serial}, new(issuedRecord)
		if err := caspace.Decode(&mvcc.KV{Key: issuedKey(issuer, serial), Value: value}, r); err != nil {
			return nil, err
		}
		if brief && r.Grant != "" {
			return nil, nil
		}
		renewable, err := in.renews(ctx, n, r)
		if err != nil {
			return nil, err
		}

		onlyIfRenewed := in.o.Now().After(r.NotAfter) || generation.keyless || brief && !r.ofSwarmManager()
		if onlyIfRenewed {
			if !renewable {
				return nil, nil
			}
			if leads, err := in.leadsChain(ctx, name, r); err != nil || !leads {
				return nil, err
			}
		}
		if revoked, err := in.revoked(ctx, name); err != nil || revoked {
			return nil, err
		}

		c := &pkitypes.Credential{
			ID: kindCertificate + "/" + n.Name + "/" + serial, Kind: kind, Subject: r.holder(), Authority: n.Name, Via: r.via(),
			Created: r.NotBefore, By: r.By, Parent: r.Parent, Expires: r.NotAfter, Renewable: renewable,
		}
		if r.By == in.o.System.String() {
			c.Via, c.Member = viaHost, r.Member
		}
		return c, nil
	}
	return CredentialRows{Prefix: string(issuedKey(issuer, "")), Kinds: []string{kind}, Read: read, indexed: true}
}

// renews reports whether n, the current generation of a CA, would renew a certificate now, unless
// the certificate or its renewal chain is revoked.
func (in *Inventory) renews(ctx context.Context, n *CA, r *issuedRecord) (bool, error) {
	renewable := n.certify && n.Ended == nil && r.renewable(n) && !in.o.Now().After(n.Policy.RenewableUntil(r.NotAfter))
	if !renewable || r.Grant == "" {
		return renewable, nil
	}
	g, err := in.appliedGrant(ctx, r.Grant) // the grant must still allow the renewal
	return g != nil && g.Revoked == nil && !r.exceeds(&g.Grant, n), err
}

func (in *Inventory) readGrant(ctx context.Context, id string, value []byte) (*pkitypes.Credential, error) {
	g, err := parseGrant(&mvcc.KV{Key: grantKey(id), Value: value})
	if err != nil {
		return nil, err
	}
	gone, err := in.invalidated(ctx, &g.Grant)
	if err != nil {
		return nil, err
	}
	usable := g.HasUsesLeft(in.o.Now()) && !gone
	if !usable {
		if renews, err := in.stillRenews(ctx, &g.Grant); err != nil || !renews {
			return nil, err
		}
	}

	c := &pkitypes.Credential{
		ID: "grant/" + id, Kind: kindRequestToken, Subject: g.To, Authority: g.Authority, Created: g.Created, By: g.By, Parent: g.Parent, Expires: g.Expires,
		RenewalsOnly: !usable,
	}
	switch {
	case g.Client:
		c.Kind = kindClientGrant
	case g.OIDC != nil:
		c.Kind = kindOIDCGrant
	case g.CFSSL:
		c.Kind = kindCFSSLKey
		c.Shared = usable // A renewal does not use the key.
	}
	return c, nil
}

func (in *Inventory) readJoinToken(_ context.Context, id string, value []byte) (*pkitypes.Credential, error) {
	if strings.Contains(id, "/") { // the secret of a grant
		return nil, nil
	}
	var r tokenRecord
	if err := caspace.Decode(&mvcc.KV{Key: []byte(caspace.TokenRows + id), Value: value}, &r); err != nil || in.tokenExpired(&r) {
		return nil, err
	}
	return &pkitypes.Credential{
		ID: kindJoinToken + "/" + id, Kind: kindJoinToken, Created: r.Created, By: r.By, Parent: r.Parent, Expires: r.Expires, LastUsed: r.Used, Member: r.Member,
	}, nil
}

// createdBy returns a predicate that matches the credentials of the creator specified in q.
func (in *Inventory) createdBy(ctx context.Context, q pkitypes.CredentialQuery) (func(*pkitypes.Credential) (bool, error), error) {
	if len(q.Admins) == 0 {
		return func(c *pkitypes.Credential) (bool, error) { return q.MatchesCreator(c), nil }, nil
	}
	issuers, err := in.directory.revocable(ctx, in.own.roleCA(Roles()[policy.RoleAdmin]))
	if err != nil {
		return nil, err
	}
	chains, names := map[string]bool{}, map[string]bool{}
	for _, n := range issuers {
		for _, serial := range q.Admins {
			c := policy.Certificate{Issuer: certs.KeyDigest(n.Certificate()), Serial: serial}
			r, err := in.records.issued(ctx, c, true)
			if err == nil {
				chains[renewalChainOf(c, r)], names[r.Subject] = true, true
			} else if !errors.Is(err, pkitypes.ErrNoSuchCertificate) {
				return nil, err
			}
		}
	}
	parents := map[string]bool{}
	return func(c *pkitypes.Credential) (bool, error) {
		if c.Parent == "" { // earlier releases recorded only the creator's name
			return c.Unattributed() || names[c.By] && c.Via != viaGrant && c.Via != viaOIDC, nil
		}
		if is, known := parents[c.Parent]; known {
			return is, nil
		}
		parent := parseName(c.Parent)
		var r issuedRecord // stays empty if there is no record
		if _, err := in.space.Load(ctx, issuedKey(parent.Issuer, parent.Serial), true, &r); err != nil {
			return false, err
		}
		parents[c.Parent] = chains[renewalChainOf(parent, &r)]
		return parents[c.Parent], nil
	}, nil
}

// shared lists the credentials whose secrets every member can read. It uses this member's local
// state.
func (in *Inventory) shared(ctx context.Context) (list []pkitypes.Credential, err error) {
	sources, err := in.sources(ctx, pkitypes.CredentialQuery{Shared: true})
	for _, rows := range sources {
		err = errors.Join(err, in.space.Scan(ctx, rows.span(""), true, func(kv *mvcc.KV) error {
			c, err := rows.Read(ctx, string(kv.Key[len(rows.Prefix):]), kv.Value)
			if c != nil && c.Shared {
				list = append(list, *c)
			}
			return err
		}))
	}
	return list, err
}
