package lifecycle

import (
	"fmt"
	"slices"
)

// issue issues a certificate: of the named CA, of the named CA through a grant, or of an admin.
// It also creates a credential of every kind.
func (w *world) issue() {
	w.newCertificate(w.administer)
	if !w.released() {
		w.issueCredentials()
	}
}

// newCertificate issues a certificate. run runs the admin's command.
func (w *world) newCertificate(run func(format string, args ...any) result) *certificate {
	c := &certificate{name: w.newFile("holder"), authority: "web", changed: w.step}
	switch w.random.IntN(3) {
	case 0:
		run("cert issue web --profile client --name %s --out %[1]s", c.name)
	case 1:
		c.authority = "admin"
		run("cert issue admin --name %s --out %[1]s", c.name)
	case 2:
		var grant struct{ ID, Token string }
		arguments := fmt.Sprintf("ca grant web --to %s --profile client -o json", c.name)
		if r := run("%s", arguments); !r.decode(&grant) {
			failf("no grant was created; %s", r)
		}
		w.record("must on %s %s >grant", w.admin(), arguments)
		c.grant = w.bind("grant", grant.ID, "jq -r .id grant")
		token := w.bind("token", grant.Token, "jq -r .token grant")
		w.must("on desk cert issue web --token-file - --profile client --name %s --out %[1]s <<<%s", c.name, token)
	}
	w.must("test -s %s/cert.pem -a -s %[1]s/key.pem", c.name)
	w.ledger.certificates = append(w.ledger.certificates, c)
	return c
}

// validCertificate picks a certificate that is not revoked, and issues one if there is none.
func (w *world) validCertificate() *certificate {
	valid := slices.DeleteFunc(slices.Clone(w.ledger.certificates), func(c *certificate) bool { return c.revoked })
	if len(valid) > 0 {
		return valid[w.random.IntN(len(valid))]
	}
	return w.newCertificate(func(format string, args ...any) result {
		return w.must("on %s %s", w.admin(), fmt.Sprintf(format, args...))
	})
}

// renewal returns the arguments that renew a certificate in a directory at the cluster on a host.
func (w *world) renewal(c *certificate, dir string, at *host) string {
	w.eventually("eval 'on %s ca show %s --output renew >origin'", at, c.authority)
	return fmt.Sprintf("cert renew %s --origin origin", dir)
}

// renew renews a certificate as its holder.
func (w *world) renew() {
	c := w.validCertificate()
	w.must("mkdir -p %s/previous", c.name)
	w.must("cp %s/*.pem %[1]s/previous", c.name)
	w.changes(func() {
		w.perform(command{host: w.desk, arguments: w.renewal(c, c.name, w.admin())})
	}, fmt.Sprintf("cat %s/cert.pem", c.name))
	c.changed, c.renewed = w.step, true
}

// revoke revokes a certificate by its grant, its name or its file, and a credential of every kind.
// The invariants show the effect.
func (w *world) revoke() {
	c := w.validCertificate()
	switch {
	case c.grant != "":
		w.administer("ca revoke-grant %s", c.grant)
	case w.random.IntN(2) == 0:
		w.administer("cert revoke %s --name %s", c.authority, c.name)
	default:
		w.administer("cert revoke %s --cert %s/cert.pem", c.authority, c.name)
	}
	c.changed, c.revoked = w.step, true
	if !w.released() {
		w.revokeCredentials()
	}
}
