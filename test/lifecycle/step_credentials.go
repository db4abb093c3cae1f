package lifecycle

import (
	"crypto/ecdsa"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
)

// credential is a credential of a kind in docs/reference/credentials.md, with what its holder has.
type credential struct {
	kind    *credentialKind
	name    string
	id, ref string // as `holdfast credential list` shows it, and the shell variable with that
	changed int    // the step that created or revoked it
	revoked bool

	printed string            // by the last command that created it
	key     *ecdsa.PrivateKey // for CSRs and for ACME
	client  *tls.Certificate  // of a grant to a client certificate
	line    []tls.Certificate // the certificate that it is or has obtained, and the renewals
	public  *http.Transport   // for the public port
}

// credentialKind is a row of the table in docs/reference/credentials.md. In its commands, $NAME is
// a new name and directory, and $AT is a member.
type credentialKind struct {
	name    string
	create  []string                               // an admin's commands; $NAME is a new name and directory
	prepare func(*world, *credential)              // what the holder does before the credential is listed
	use     func(*world, *credential, *host) error // nil: it has only certificates
	request *request                               // what its certificates are accepted for
	stream  *request                               // a request whose answer does not end

	agents     bool // it is used through an enrolled agent
	singleUse  bool // a second credential shows that the use works
	unscripted bool // only the test can create it, so a reproduction omits it
}

const (
	grantTo   = "ca grant web --to $NAME --profile client -o json"
	acmeOn    = "ca acme web --on --external"
	acmeKey   = "ca acme web --new-key -o json"
	issueName = " --name $NAME --out $NAME"
)

var credentialKinds = []*credentialKind{
	{name: "admin", create: []string{"cert issue admin" + issueName}, prepare: holdCertificate, request: statusRequest, stream: watchRequest},
	{name: "client", create: []string{"cert issue client" + issueName}, prepare: holdCertificate, request: versionRequest},
	{name: "agent", create: []string{"cert issue agent" + issueName}, prepare: holdCertificate, request: agentRequest},
	{name: "kms", create: []string{"kms enroll $NAME --out $NAME"}, prepare: holdIdentity, request: kmsRequest},
	{name: "certificate", create: []string{"cert issue web --profile client" + issueName}, prepare: holdCertificate, use: checkCRL},
	{name: "join-token", create: []string{"token create"}, use: useJoinToken},
	{name: "request-token", create: []string{grantTo}, use: useRequestToken},
	{name: "client-grant", create: []string{"cert issue client" + issueName, grantTo + " --client"}, prepare: holdClient, use: useClientGrant},
	{name: "cfssl-key", create: []string{grantTo + " --cfssl"}, use: useCFSSLKey},
	{
		name: "oidc-grant", use: useOIDCGrant, unscripted: true,
		create: []string{grantTo + " --oidc-issuer $ISSUER --oidc-ca issuer.pem --audience holdfast --claim sub=$NAME"},
	},
	{name: "acme-account", create: []string{acmeOn, acmeKey}, prepare: register, use: useACMEAccount, unscripted: true},
	{name: "consul-token", create: []string{"access add $NAME --discover --consul-token --out $NAME"}, use: useConsulToken, agents: true},
	{name: "acme-key", create: []string{acmeOn, acmeKey}, use: useACMEKey, singleUse: true},
	{name: "standby", create: []string{"cert issue admin" + issueName}, prepare: beginFollowing, request: statusRequest, stream: followRequest, unscripted: true},
}

func (c *credential) String() string { return fmt.Sprintf("the %s %s", c.kind.name, c.name) }

func (w *world) loadPair(c *credential, cert, key string) tls.Certificate {
	pair, err := tls.LoadX509KeyPair(filepath.Join(w.dir, c.name, cert), filepath.Join(w.dir, c.name, key))
	if err != nil {
		failf("%s: %v", c, err)
	}
	return pair
}

func holdCertificate(w *world, c *credential) {
	c.line = append(c.line, w.loadPair(c, "cert.pem", "key.pem"))
}

func holdIdentity(w *world, c *credential) {
	c.line = append(c.line, w.loadPair(c, "identity.pem", "identity.pem"))
}

func holdClient(w *world, c *credential) { c.client = new(w.loadPair(c, "cert.pem", "key.pem")) }

func register(w *world, c *credential) {
	if err := w.attempt(c, func() error { return c.register(w.admin(), c.key) }); err != nil {
		failf("%s cannot be created: %v", c, err)
	}
}

// beginFollowing follows the cluster until the cluster lists the standby.
func beginFollowing(w *world, c *credential) {
	holdCertificate(w, c)
	_, stop := w.openStream(c, w.admin())
	defer stop()
	w.awaitQuickly("true", func() error {
		if !w.isListed(c, w.admin()) {
			return fmt.Errorf("%s follows, but is not listed", c)
		}
		return nil
	})
}

// entry is a line of `holdfast credential list`.
type entry struct{ ID, Subject string }

// entries returns the credentials of a kind. It asks the API, because each check needs all kinds.
func (w *world) entries(kind *credentialKind, h *host) []entry {
	var page struct{ Credentials []entry }
	w.unrecorded(func() {
		w.awaitQuickly("true", func() error {
			return h.call(http.MethodGet, "/holdfast/v1/credentials?kind="+kind.name, nil, &page)
		})
	})
	return page.Credentials
}

// isListed reports whether the cluster lists a credential or a renewal of it.
func (w *world) isListed(c *credential, h *host) bool {
	return slices.ContainsFunc(w.entries(c.kind, h), func(e entry) bool { return e.ID == c.id || e.Subject == c.name })
}

// scripted runs action, and records its commands if a reproduction can repeat them.
func (w *world) scripted(kind *credentialKind, action func()) {
	if kind.unscripted {
		w.unrecorded(action)
	} else {
		action()
	}
}

// createCredential creates a credential, which has to be listed.
func (w *world) createCredential(kind *credentialKind) *credential {
	c := &credential{kind: kind, name: w.newFile("bearer"), changed: w.step, key: newKey(), public: publicTransport(w.names)}
	h, before := w.admin(), w.entries(kind, w.admin())
	expand := strings.NewReplacer("$NAME", c.name, "$ISSUER", w.oidcIssuer().server.URL)
	w.scripted(kind, func() {
		for _, arguments := range kind.create {
			c.printed = w.must("on %s %s", h, expand.Replace(arguments)).stdout
		}
		if kind.prepare != nil {
			kind.prepare(w, c)
		}
		list := fmt.Sprintf("on %s credential list --kind %s --endpoints $(url %[1]s) -o json", h, kind.name)
		added := slices.DeleteFunc(readJSON[[]entry](&w.shell, "%s", list), func(e entry) bool {
			return slices.Contains(before, e) || e.Subject != "" && e.Subject != c.name
		})
		if len(added) != 1 {
			failf("%s was created, and the list has gained %q", c, added)
		}
		c.id = added[0].ID
		c.ref = w.bind("credential", c.id, fmt.Sprintf(`%s | jq -r 'map(select((.subject // "%s") == "%[2]s")) | max_by(.created).id'`, list, c.name))
	})
	return c
}

// newCredential adds a credential to the ledger. It has to work.
func (w *world) newCredential(kind *credentialKind) *credential {
	c := w.createCredential(kind)
	if !kind.singleUse {
		w.mustWork(c)
	}
	w.ledger.credentials = append(w.ledger.credentials, c)
	return c
}

// unrevoked returns the ledger's credential of a kind that is not revoked, or nil.
func (w *world) unrevoked(kind *credentialKind) *credential {
	for _, c := range w.ledger.credentials {
		if c.kind == kind && !c.revoked {
			return c
		}
	}
	return nil
}

// issueCredentials creates a credential of each kind that has none.
func (w *world) issueCredentials() {
	for _, kind := range credentialKinds {
		if w.unrevoked(kind) == nil && (!kind.agents || w.discovery.agents != nil) {
			w.newCredential(kind)
		}
	}
}

// attempt repeats a use of a credential until the cluster accepts it or refuses it, and returns the
// refusal. Other errors, such as a port that is not open yet, prove nothing.
func (w *world) attempt(c *credential, use func() error) (refused error) {
	defer c.public.CloseIdleConnections()
	return w.decision(c.String(), use)
}

// decision is like attempt for any holder.
func (w *world) decision(holder string, use func() error) (refused error) {
	w.unrecorded(func() {
		w.awaitQuickly("true", func() error {
			if refused = use(); refused == nil || errors.Is(refused, errRefused) {
				return nil
			}
			return fmt.Errorf("%s is neither accepted nor refused: %w", holder, refused)
		})
	})
	return refused
}

// exercise renews a credential's certificate and uses the credential. It returns the first refusal.
func (w *world) exercise(c *credential) error {
	h := w.admin()
	if c.kind.singleUse {
		c = w.createCredential(c.kind)
	}
	if len(c.line) > 0 {
		if err := w.attempt(c, func() error { return c.renew(h, c.newest()) }); err != nil {
			return err
		}
	}
	if c.kind.use != nil {
		return w.attempt(c, func() error { return c.kind.use(w, c, h) })
	}
	return w.attempt(c, func() error { return c.kind.request.once(h, c.newest()) })
}

func (w *world) mustWork(c *credential) {
	if err := w.exercise(c); err != nil {
		failf("%s is new, but %v", c, err)
	}
}

// revokeCredentials revokes a credential of each kind that has worked a moment before. A restore, a
// failover or a rotation may have ended the ledger's credential; then it creates a new credential.
func (w *world) revokeCredentials() {
	for _, kind := range credentialKinds {
		if kind.agents && w.discovery.agents == nil {
			continue
		}
		c := w.unrevoked(kind)
		if c != nil && !w.isListed(c, w.admin()) {
			w.ledger.credentials = slices.DeleteFunc(w.ledger.credentials, func(other *credential) bool { return other == c })
			c = nil
		}
		if c != nil && w.exercise(c) != nil {
			w.revokeCredential(c)
			c = nil
		}
		if c == nil {
			c = w.newCredential(kind)
			w.mustWork(c) // a grant's certificate is renewed at the second use
		}
		w.revokeConnected(c)
	}
}

func (w *world) revokeCredential(c *credential) {
	w.scripted(c.kind, func() { w.must("on %s credential revoke %s", w.admin(), c.ref) })
	c.changed, c.revoked = w.step, true
}

// revokeConnected revokes a credential by the ID of its first certificate, while its newest
// certificate has a connection to each member and perhaps a stream. The members have to close them.
func (w *world) revokeConnected(c *credential) {
	if c.kind.request == nil {
		w.revokeCredential(c)
		return
	}
	var closed []func() bool
	for _, h := range w.members {
		isClosed, stop := w.openConnection(c, h)
		defer stop()
		closed = append(closed, isClosed)
	}
	if c.kind.stream != nil {
		isClosed, stop := w.openStream(c, w.admin())
		defer stop()
		closed = append(closed, isClosed)
		w.awaitWrites(1) // a stream that ends without a revocation has time to do so
	}
	if slices.ContainsFunc(closed, func(isClosed func() bool) bool { return isClosed() }) {
		failf("a connection of %s was closed before the revocation", c)
	}
	w.revokeCredential(c)
	w.awaitQuickly("true", func() error {
		if slices.ContainsFunc(closed, func(isClosed func() bool) bool { return !isClosed() }) {
			return fmt.Errorf("%s was revoked in step %d, but keeps a connection", c, c.changed)
		}
		return nil
	})
}

// checkCredentials fails if the cluster on a host lists, accepts or renews a revoked credential.
func (w *world) checkCredentials(h *host) {
	for _, c := range w.ledger.credentials {
		if !c.revoked {
			continue
		}
		refuses := func(otherwise string, use func() error) {
			if w.attempt(c, use) == nil {
				failf("%s was revoked in step %d, but %s %s", c, c.changed, h, otherwise)
			}
		}
		if c.kind.use != nil {
			refuses("accepts it", func() error { return c.kind.use(w, c, h) })
		}
		for i, cert := range c.line {
			refuses(fmt.Sprintf("renews its certificate %d", i+1), func() error { return c.renew(h, &cert) })
			if c.kind.request != nil {
				refuses(fmt.Sprintf("accepts its certificate %d", i+1), func() error { return c.kind.request.once(h, &cert) })
			}
		}
		if w.isListed(c, h) {
			failf("%s was revoked in step %d, but %s lists it", c, c.changed, h)
		}
	}
}
