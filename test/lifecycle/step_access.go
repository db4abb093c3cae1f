package lifecycle

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/store/state"
)

// subjectKind names the holder of a subject's certificates in messages.
var subjectKind = &credentialKind{name: "subject"}

// subjectPermissions are flags of `holdfast access add`.
var subjectPermissions = []*permission{
	{"--etcd-rw /$NAME/rw/", []probe{etcdWrite("/$NAME/rw/key"), etcdRead("/$NAME/rw/key")}},
	{"--etcd-ro /$NAME/ro/", []probe{etcdRead("/$NAME/ro/key")}},
	{"--consul-kv-rw $NAME/rw/", []probe{consulWrite("$NAME/rw/key"), consulRead("$NAME/rw/key")}},
	{"--consul-kv-ro $NAME/ro/", []probe{consulRead("$NAME/ro/key")}},
	{"--service $NAME", []probe{registration("$NAME")}},
	{"", []probe{
		etcdWrite("/$NAME/ro/key"), etcdRead("data/0"), consulWrite("$NAME/ro/key"), consulRead("other"), registration("other"),
		{method: http.MethodGet, path: "/holdfast/v1/credentials"},
	}},
}

// reachLevel finishes the upgrade if the cluster is below a feature level. That is the case after
// the restore of a backup of the released version.
func (w *world) reachLevel(level uint32) {
	if w.status(w.admin()).FeatureLevel < int(level) {
		w.eventually("on %s upgrade finish", w.admin())
	}
}

// accessAdd adds a subject. The invariants show the effect.
func (w *world) accessAdd() {
	w.reachLevel(state.AccessLevel)
	p := w.newProgram(subjectPermissions)
	w.administer("access add %s %s --out %[1]s", p.name, strings.Join(p.grants(), " "))
	p.holder = &credential{kind: subjectKind, name: p.name, key: newKey(), public: publicTransport(w.names)}
	holdCertificate(w, p.holder)
	printed := w.must("on %s %s", w.admin(), strings.ReplaceAll(grantTo, "$NAME", p.name)).stdout
	p.grantee = &credential{kind: subjectKind, name: p.name, key: newKey(), public: p.holder.public, printed: printed}
	if err := w.attempt(p.grantee, func() error { return useRequestToken(w, p.grantee, w.admin()) }); err != nil {
		failf("the grant to %s is refused: %v", p.name, err)
	}
}

func (w *world) accessRemove() {
	p := w.programToRemove(w.accessAdd, func() { w.checkSubjects(w.admin()) })
	w.administer("access remove %s", p.name)
	p.ended, p.removed = w.step, true
}

// checkSubjects fails unless, on a member, each subject has exactly its permissions.
func (w *world) checkSubjects(h *host) {
	for _, p := range w.ledger.programs {
		c := p.holder
		if p.ended == 0 {
			w.checkProgram(p, h, withCertificate(h, w.acceptedCertificate(c, h)))
			continue
		}
		if g := p.grantee; p.removed {
			if w.attempt(g, func() error { return useRequestToken(w, g, h) }) == nil || w.attempt(g, func() error { return g.renew(h, g.newest()) }) == nil {
				failf("%s was removed in step %d, but its grant still obtains certificates from %s", p.name, p.ended, h)
			}
		}
		for i, cert := range c.line {
			w.checkProgram(p, h, withCertificate(h, &cert))
			if p.removed && w.attempt(c, func() error { return c.renew(h, &cert) }) == nil {
				failf("%s was removed in step %d, but %s renews its certificate %d", p.name, p.ended, h, i+1)
			}
		}
	}
}

// acceptedCertificate returns a subject's newest certificate that a member accepts. After a restore
// that can be an earlier certificate. After a rotation of the root, the holder has to renew.
func (w *world) acceptedCertificate(c *credential, h *host) *tls.Certificate {
	for _, cert := range slices.Backward(c.line) {
		if w.attempt(c, func() error { return versionRequest.once(h, &cert) }) == nil {
			return &cert
		}
	}
	var refusals error
	for i, cert := range slices.Backward(c.line) {
		err := w.attempt(c, func() error { return c.renew(h, &cert) })
		if err == nil {
			return c.newest()
		}
		refusals = errors.Join(refusals, fmt.Errorf("certificate %d: %w", i+1, err))
	}
	failf("%s neither accepts nor renews a certificate of %s: %v", h, c, refusals)
	return nil
}

// withCertificate returns the function that sends a probe to a member with a client certificate.
func withCertificate(h *host, cert *tls.Certificate) func(probe) error {
	return func(p probe) error {
		r := &request{method: p.method, path: p.path, body: p.body, consul: p.consul()}
		return p.outcome(r.once(h, cert))
	}
}
