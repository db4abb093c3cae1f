package lifecycle

import (
	"fmt"
	"slices"
	"strings"
)

// credentialKind is a row of the table in docs/security/credentials.md. In its commands, $NAME is
// a new name and directory, and $AT is a member.
type credentialKind struct {
	name   string
	create []string // arguments of an admin's commands
	use    string   // a line that succeeds while the credential grants access; empty: it needs another program
}

const curl = `curl -sS --fail-with-body -m 30 --cacert "$(context $AT ca-file)" -H Content-Type:application/json `

var credentialKinds = []credentialKind{
	{name: "client", create: []string{"ca issue client --name $NAME --out $NAME"}, use: curl + `--cert $NAME/cert.pem --key $NAME/key.pem "$(url $AT)/version"`},
	{name: "kms", create: []string{"kms enroll $NAME --out $NAME"}, use: curl + `--cert $NAME/identity.pem "$(url $AT)/holdfast/v1/kms/status"`},
	{name: "join-token", create: []string{"token create"}},
	{name: "request-token", create: []string{"ca grant web --to $NAME --profile client"}},
	{
		name:   "client-grant",
		create: []string{"ca issue client --name $NAME --out $NAME", "ca grant web --client --to $NAME --profile client"},
		use: `on desk ca issue web --profile client --name $NAME --out "$(mktemp -d -p $NAME)/issued" --endpoints "$(url $AT)"` +
			` --cacert "$(context $AT ca-file)" --client-cert $NAME/cert.pem --client-key $NAME/key.pem`,
	},
	{name: "cfssl-key", create: []string{"ca grant web --cfssl --to $NAME --profile client"}},
	{
		name:   "oidc-grant",
		create: []string{"ca grant web --to $NAME --profile client --oidc-issuer https://issuer.invalid --audience holdfast --claim sub=$NAME --oidc-jwks keys.json"},
	},
	{name: "acme-key", create: []string{"ca acme web --on --external", "ca acme web --new-key"}},
}

// issuerKeys is a JSON Web Key Set with the generator of P-256 as its key. The test signs no token.
const issuerKeys = `{"keys":[{"kty":"EC","crv":"P-256","x":"axfR8uEsQkf4vOblY6RA8ncDfYEt6zOg9KE5RdiYwpY","y":"T-NC4v4af5uO5-tKfA-eFivOM1drMV7Oy7ZAaDe_UfU"}]}`

func (c *credential) expand(line string, at *host) string {
	return strings.NewReplacer("$NAME", c.name, "$AT", at.name).Replace(line)
}

func listLine(h *host, kind string) string {
	return fmt.Sprintf("on %s credential list --kind %s --endpoints $(url %[1]s) -o json", h, kind)
}

// listed returns the IDs of the credentials of a kind that grant access.
func (w *world) listed(h *host, kind string) (ids []string) {
	for _, c := range readJSON[[]struct{ ID string }](&w.shell, "%s", listLine(h, kind)) {
		ids = append(ids, c.ID)
	}
	return ids
}

// newCredential creates a credential, which has to be listed and to work. The kinds take turns.
func (w *world) newCredential() *credential {
	kind := &credentialKinds[(int(w.seed%1000)+w.names)%len(credentialKinds)]
	c := &credential{kind: kind, name: w.newFile("bearer"), changed: w.step}
	before := w.listed(w.admin(), kind.name)
	w.must("echo '%s' >keys.json", issuerKeys)
	for _, arguments := range kind.create {
		w.must("on %s %s", w.admin(), c.expand(arguments, w.admin()))
	}
	added := slices.DeleteFunc(w.listed(w.admin(), kind.name), func(id string) bool { return slices.Contains(before, id) })
	if len(added) != 1 {
		failf("one %s was created, and the list has gained %q", kind.name, added)
	}
	c.id, c.ref = added[0], w.bind("credential", added[0], listLine(w.admin(), kind.name)+" | jq -r 'max_by(.created).id'")
	if kind.use != "" {
		w.must("%s", c.expand(kind.use, w.admin()))
	}
	w.ledger.credentials = append(w.ledger.credentials, c)
	return c
}

// revokeCredentials revokes the ledger's credentials that still grant access, or else a new one.
// A restore or a rotation ends some kinds.
func (w *world) revokeCredentials() {
	valid := slices.DeleteFunc(slices.Clone(w.ledger.credentials), func(c *credential) bool {
		return c.revoked || !slices.Contains(w.listed(w.admin(), c.kind.name), c.id)
	})
	if len(valid) == 0 {
		valid = append(valid, w.newCredential())
	}
	for _, c := range valid {
		w.must("on %s credential revoke %s", w.admin(), c.ref)
		c.changed, c.revoked = w.step, true
	}
}

// checkCredentials fails if the cluster on a host lists or accepts a revoked credential.
func (w *world) checkCredentials(h *host) {
	for _, c := range w.ledger.credentials {
		if !c.revoked {
			continue
		}
		reason := fmt.Sprintf("the %s %s was revoked in step %d", c.kind.name, c.name, c.changed)
		if slices.Contains(w.listed(h, c.kind.name), c.id) {
			w.record("refused eval '%s | grep -F %s'", listLine(h, c.kind.name), c.ref)
			failf("%s, but %s lists it", reason, h)
		}
		if c.kind.use != "" {
			w.refused(reason, "eval '%s || false'", c.expand(c.kind.use, h))
		}
	}
}
