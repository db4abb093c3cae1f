package access

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/policy"
)

// tokenKind is a kind of credential other than a certificate.
type tokenKind struct {
	Kind, Name string
	Admin      bool // equivalent to admin
	// Effect is what ends with a revocation. It is empty if only the command line revokes the kind.
	Effect string
	Issues bool // certificates that it has obtained outlive its revocation
}

func tokenKinds() []tokenKind {
	const grant = "it can no longer obtain or renew certificates."
	return []tokenKind{
		{"join-token", "Join token", true, "it can no longer be used to join the cluster. Existing members are not affected.", false},
		{"join-secret", "Join secret", true, "it no longer admits members, so a member that loses its disk needs a new join secret. Existing members are not affected.", false},
		{"request-token", "Request token", false, grant, true},
		{"client-grant", "Client grant", false, grant + " The client certificate remains valid.", true},
		{"cfssl-key", "cfssl key", false, grant, true},
		{"oidc-grant", "OIDC grant", false, "it can no longer obtain certificates.", true},
		{"acme-account", "ACME account", false, "it can no longer order certificates.", true},
		{"acme-key", "ACME key", false, "it can no longer be used to create an account.", false},
		{"consul-token", "Consul token", false, "the servers no longer accept it. The certificates of its subject remain valid.", false},
		{"standby", "Standby", true, "", false},
	}
}

// kindName returns the name of a kind of credential.
func kindName(kind string) string {
	for _, k := range tokenKinds() {
		if k.Kind == kind {
			return k.Name
		}
	}
	return "Certificate"
}

// serial returns the last element of a credential ID or of ISSUER/SERIAL.
func serial(id string) string { return path.Base(id) }

// token is a credential and its kind.
type token struct {
	pkitypes.Credential
	Is        tokenKind
	Permitted bool // the user may revoke it
}

func newToken(r *web.Request, c pkitypes.Credential, k tokenKind) token {
	right := authority.RevocationRight(c.Authority)
	switch k.Kind {
	case "join-token", pkitypes.KindJoinSecret:
		right = policy.JoinManage
	case admintypes.KindConsulToken:
		right = policy.AccessManage
	}
	return token{Credential: c, Is: k, Permitted: r.MayDo(right)}
}

// maxTokens is the number of credentials of one kind after which the list stops reading.
const maxTokens = 5000

// eachCredential calls f for the credentials of one kind until f returns false, and reports whether it
// has reached the end.
func eachCredential(ctx context.Context, r *web.Request, kind string, f func(pkitypes.Credential) bool) (complete bool, _ error) {
	for from, more := "", true; more; more = from != "" {
		page, err := api.ListCredentials.Call(ctx, r.Cluster, pkitypes.CredentialQuery{Kind: kind, From: from})
		if err != nil {
			return false, err
		}
		for _, c := range page.Credentials {
			if !f(c) {
				return false, nil
			}
		}
		from = page.Next
	}
	return true, nil
}

// tokensOfKind is the result of reading one kind.
type tokensOfKind struct {
	matches  []token
	read     int
	complete bool
	err      error
}

func readTokens(ctx context.Context, r *web.Request, k tokenKind, filter string) (t tokensOfKind) {
	t.complete, t.err = eachCredential(ctx, r, k.Kind, func(c pkitypes.Credential) bool {
		if t.read++; t.read > maxTokens {
			return false
		}
		if contains(filter, c.ID, c.Subject, c.Authority, c.By, k.Name) {
			t.matches = append(t.matches, newToken(r, c, k))
		}
		return true
	})
	return t
}

func listTokens(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	if v.Etcd() {
		return web.View{}, errOtherMode
	}
	q, kind := r.Form.Get("q"), r.Form.Get("kind")
	kinds := slices.DeleteFunc(tokenKinds(), func(k tokenKind) bool { return kind != "" && k.Kind != kind })
	if len(kinds) == 0 {
		return web.View{}, web.Invalid("the address names an unknown kind of token", "choose a kind on the Tokens tab of Access")
	}
	// The first kind is read by itself, so that a denial is only one audit event.
	results := make([]tokensOfKind, len(kinds))
	if results[0] = readTokens(ctx, r, kinds[0], q); results[0].err == nil {
		var wg sync.WaitGroup
		for i, k := range kinds[1:] {
			wg.Go(func() { results[i+1] = readTokens(ctx, r, k, q) })
		}
		wg.Wait()
	}
	var rows []token
	var truncated []tokenKind
	for i, result := range results {
		if result.err != nil {
			return absent(v, "access/tokens", "Tokens", result.err)
		}
		if rows = append(rows, result.matches...); !result.complete {
			truncated = append(truncated, kinds[i])
		}
	}
	slices.SortFunc(rows, func(a, b token) int { return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(a.ID, b.ID)) })
	return web.View{Template: "tokens", Title: "Tokens", Refresh: 2 * listRefresh, Data: map[string]any{
		"Viewer": v, "Tab": "access/tokens", "Q": q, "Kind": kind, "Kinds": tokenKinds(), "Flags": flags("--kind", kind),
		"Truncated": truncated, "Max": maxTokens, "Page": paginate(r, "page", rows, "token", "tokens"),
	}}, nil
}

var errNoToken = web.NotFound("no active token has this ID", "it may have expired or been revoked; the Tokens tab of Access lists the active tokens")

// findToken returns the active token that the request names, or nil.
func findToken(ctx context.Context, r *web.Request) (found *token, err error) {
	for _, k := range tokenKinds() {
		if k.Kind != r.Form.Get("kind") {
			continue
		}
		_, err = eachCredential(ctx, r, k.Kind, func(c pkitypes.Credential) bool {
			if c.ID == r.Form.Get("id") {
				found = new(newToken(r, c, k))
			}
			return found == nil
		})
	}
	return found, err
}

func confirmRevocation(ctx context.Context, r *web.Request, v viewer) (web.View, error) {
	t, err := findToken(ctx, r)
	switch {
	case err != nil:
		return absent(v, "access/tokens", "This token", err)
	case t == nil:
		return web.View{}, errNoToken
	}
	return web.View{Template: "revoke-token", Title: "Revoke " + t.ID, Data: t}, nil
}

func revokeToken(ctx context.Context, r *web.Request, _ viewer) (web.View, error) {
	t, err := findToken(ctx, r)
	switch {
	case err != nil:
		return web.View{}, err
	case t == nil:
		return web.View{}, errNoToken
	case t.Is.Effect == "":
		return web.View{}, web.Invalid("the console does not revoke standbys", "run `holdfast credential revoke ID`")
	}
	if id, ok := strings.CutPrefix(t.ID, "grant/"); ok {
		_, err = api.RevokeGrant.At(id).Call(ctx, r.Cluster, api.Empty{})
	} else {
		_, err = api.RevokeCredential.Call(ctx, r.Cluster, admintypes.RevokeCredentialBody{ID: t.ID})
	}
	if err == nil {
		err = checkRevoked(ctx, r)
	}
	if err != nil {
		return web.View{}, err
	}
	return web.View{Redirect: "access/tokens", Notice: fmt.Sprintf("Revoked %s: %s", t.ID, t.Is.Effect)}, nil
}

// checkRevoked returns an error unless the token that the request names has stopped granting access.
func checkRevoked(ctx context.Context, r *web.Request) error {
	if t, err := findToken(ctx, r); err != nil || t != nil {
		return fault.New(fault.Conflict, "the member accepted the revocation, but the console could not confirm it").
			WithHint("check whether the Tokens tab still lists the token")
	}
	trust, err := api.OwnTrust.Call(ctx, r.Cluster, api.None{})
	if err == nil && trust.TakenOver {
		return fault.New(fault.Conflict, "the revocation applies only to this cluster, which has failed over").
			WithHint("repeat it on cluster %s; `holdfast status` shows its address", trust.Successor)
	}
	return nil
}
