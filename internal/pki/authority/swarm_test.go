package authority

import (
	"cmp"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Two swarms.
var (
	thisSwarm  = strings.Repeat("a", 25)
	otherSwarm = strings.Repeat("b", 25)
)

// ownCA is a CA that a swarm has made itself.
func (h *house) ownCA() *x509.Certificate {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	return h.selfSigned(key)
}

// manager is somebody with a certificate of a CA.
func manager(of *x509.Certificate) policy.Principal {
	return policy.NewHolder("m", policy.Certificate{Issuer: certs.KeyDigest(of), Serial: "01"}, policy.RoleNone, false)
}

func (h *house) node(who policy.Principal, authority, swarm, id string) (*Signed, error) {
	h.t.Helper()
	key, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	csr, err := certs.NewNodeRequest(certs.Source{Now: h.now, Rand: rand.Reader}, key)
	h.check(err)
	return h.Swarms.EnrolNode(h.t.Context(), who, swarm, SignRequest{
		Authority: authority, CSR: csr.Raw, Hosts: []string{"swarm-worker", id},
		Subject: certs.DN{{Name: "organizationName", Value: swarm}, {Name: "organizationalUnitName", Value: "swarm-worker"}, {Name: "commonName", Value: id}},
	})
}

func (h *house) move(s pkitypes.SwarmStep) error {
	_, err := h.Swarms.MoveSwarm(h.t.Context(), h.admin, s)
	return err
}

// TestSwarmMovesIn: with a certificate of its former CA a manager gets certificates for nodes of its own swarm, while an admin allows it.
func TestSwarmMovesIn(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.create("swarm")
	own, other := h.ownCA(), h.ownCA()
	id := strings.Repeat("1", 25)
	refused := func(what string, who policy.Principal, swarm string) {
		t.Helper()
		if _, err := h.node(who, "swarm", swarm, id); !errors.Is(err, pkitypes.ErrNotManager) {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("before an admin allows it", manager(own), thisSwarm)
	for what, s := range map[string]pkitypes.SwarmStep{
		"no root":              {},
		"the authority itself": {Roots: []*x509.Certificate{n.Certificate()}},
		"a leaf":               {Roots: []*x509.Certificate{h.sign("swarm", "a.example")}},
		"no id":                {Swarm: "x", Roots: []*x509.Certificate{own}},
		"no way":               {Way: "up", Roots: []*x509.Certificate{own}},
		"one of the cluster":   {Authority: "member", Roots: []*x509.Certificate{own}},
	} {
		s.Swarm, s.Way, s.Authority = cmp.Or(s.Swarm, thisSwarm), cmp.Or(s.Way, pkitypes.SwarmIn), cmp.Or(s.Authority, "swarm")
		h.kind(what, h.move(s), fault.Invalid)
	}
	in := pkitypes.SwarmStep{Authority: "swarm", Swarm: thisSwarm, Way: pkitypes.SwarmIn, Roots: []*x509.Certificate{own}}
	_, err := h.Swarms.MoveSwarm(t.Context(), manager(own), in)
	h.kind("a manager that allows itself to move", err, fault.Denied)
	h.check(h.move(in))
	h.check(h.move(pkitypes.SwarmStep{Authority: "swarm", Swarm: otherSwarm, Way: pkitypes.SwarmIn, Roots: []*x509.Certificate{other}}))
	if _, roots, err := h.Swarms.SwarmIssuers(t.Context(), "swarm"); err != nil || len(roots) != 2 {
		t.Errorf("%d roots, %v", len(roots), err)
	}
	if _, err := h.node(manager(own), "swarm", thisSwarm, id); err != nil {
		t.Error(err)
	}
	refused("a manager of another swarm that moves in too", manager(other), thisSwarm)
	refused("nobody", policy.Principal{}, thisSwarm)
	if _, err := h.node(manager(n.Certificate()), "swarm", thisSwarm, id); err != nil {
		t.Errorf("with a certificate of the authority: %v", err)
	}
	h.now = h.now.Add(swarmMoveLife)
	refused("a week later", manager(own), thisSwarm)
	if _, roots, err := h.Swarms.SwarmIssuers(t.Context(), "swarm"); err != nil || len(roots) != 0 {
		t.Errorf("%d roots, %v", len(roots), err)
	}
	h.check(h.move(in))
	if _, err := h.node(manager(own), "swarm", thisSwarm, id); err != nil {
		t.Error(err)
	}
	h.check(h.move(pkitypes.SwarmStep{Authority: "swarm", Swarm: thisSwarm, Way: pkitypes.SwarmStays}))
	refused("after it has moved", manager(own), thisSwarm)
}

// TestSwarmPolicy: an authority whose policy makes certificates that are no use to a swarm does not become its CA.
func TestSwarmPolicy(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	subject := certs.DN{{Name: "organizationName", Value: "Example"}, {Name: "commonName", Value: "x"}}
	for name, change := range map[string]func(*certs.Policy){
		"no-role":     func(p *certs.Policy) { delete(p.Subject, "organizationalUnitName") },
		"another":     func(p *certs.Policy) { p.Subject["organizationName"] = "match" },
		"more":        func(p *certs.Policy) { p.Subject["countryName"] = "supplied" },
		"names":       func(p *certs.Policy) { p.SANs = []string{"dns:*.example.com"} },
		"no-nodes":    func(p *certs.Policy) { p.Profiles = []string{"server"} },
		"no-endpoint": func(p *certs.Policy) { p.Profiles = []string{"swarm-node"} },
		"hash":        func(p *certs.Policy) { p.MinHash = "sha512" },
	} {
		p := certs.DefaultPolicy()
		change(&p)
		_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned, Subject: subject, Policy: &p})
		h.check(err)
		if err := h.move(pkitypes.SwarmStep{Authority: name, Swarm: thisSwarm, Way: pkitypes.SwarmIn, Roots: []*x509.Certificate{h.ownCA()}}); err == nil {
			t.Errorf("%s: a swarm may move in", name)
		} else if fault.From(err).Hint == "" {
			t.Errorf("%s: no hint with %v", name, err)
		}
	}
	_, err := h.Lifecycle.Create(t.Context(), h.admin, CreateRequest{Name: "short", Mode: pkitypes.ModeSelfSigned, Life: minSwarmCA / 2})
	h.check(err)
	h.kind("an authority that ends soon", h.move(pkitypes.SwarmStep{Authority: "short", Swarm: thisSwarm, Way: pkitypes.SwarmIn, Roots: []*x509.Certificate{h.ownCA()}}), fault.Invalid)
}

// TestSwarmMovesAway: the next root of a swarm is certified once an admin allows it, counts for the swarm and for nobody else, and what the swarm had is
// revoked at the end. Only then the authority can be replaced.
func TestSwarmMovesAway(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.create("swarm")
	boss := manager(n.Certificate())
	id := strings.Repeat("1", 25)
	_, err := h.node(boss, "swarm", thisSwarm, id)
	h.check(err)
	next, err := certs.GenerateKey(rand.Reader)
	h.check(err)
	der, err := certs.NewRequest(certs.Source{Now: h.now, Rand: rand.Reader}, next, certs.DN{{Name: "commonName", Value: "swarm-ca"}}, certs.Constraints{})
	h.check(err)
	csr := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	if _, err := h.Swarms.CertifySwarm(t.Context(), boss, "swarm", thisSwarm, csr); !errors.Is(err, errLeaveNotAllowed) {
		t.Errorf("nobody has allowed it: %v", err)
	}
	away := pkitypes.SwarmStep{Authority: "swarm", Swarm: thisSwarm, Way: pkitypes.SwarmAway}
	_, err = h.node(boss, "swarm", otherSwarm, strings.Repeat("2", 25))
	h.check(err)
	if err := h.move(away); !errors.Is(err, errSharedSwarm) || !strings.Contains(fault.From(err).Hint, "cert revoke swarm") {
		t.Errorf("with another swarm beside it: %v, want a refusal that names revocation", err)
	}
	away.Shared = true
	h.check(h.move(away))
	if _, err := h.Swarms.CertifySwarm(t.Context(), boss, "swarm", otherSwarm, csr); !errors.Is(err, errLeaveNotAllowed) {
		t.Errorf("another swarm: %v", err)
	}
	if _, err := h.Swarms.CertifySwarm(t.Context(), manager(h.ownCA()), "swarm", thisSwarm, csr); !errors.Is(err, pkitypes.ErrNotManager) {
		t.Errorf("a stranger: %v", err)
	}
	cross, err := h.Swarms.CertifySwarm(t.Context(), boss, "swarm", thisSwarm, csr)
	h.check(err)

	// A leaf of the next root, for who trusts the swarm's root, and for who trusts the authority as everybody else does.
	src := certs.Source{Now: h.now, Rand: rand.Reader}
	nodeCSR, err := certs.NewNodeRequest(src, next)
	h.check(err)
	p := certs.DefaultPolicy()
	form, _ := certs.FormOf("swarm-node")
	leaf, err := p.Certify(src, certs.Authority{Certificate: h.selfSigned(next), Signer: next}, certs.Order{Form: form, Request: nodeCSR, Subject: certs.DN{{Name: "commonName", Value: id}}, Hosts: []string{id}})
	h.check(err)
	root, err := h.Swarms.SwarmRoot(t.Context(), h.admin, "swarm")
	h.check(err)
	for trusted, want := range map[*x509.Certificate]bool{root: true, n.Certificate(): false} {
		o := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: h.now}
		o.Roots.AddCert(trusted)
		o.Intermediates.AddCert(cross)
		if _, err := leaf.Leaf.Verify(o); (err == nil) != want {
			t.Errorf("path length %d: %v", trusted.MaxPathLen, err)
		}
	}

	replace := func() error {
		_, err := h.NamedRotation.Rotate(t.Context(), h.admin, pkitypes.RotationStep{Name: "swarm", To: pkitypes.Staged})
		return err
	}
	if err := replace(); !errors.Is(err, errUsedBySwarm) || !strings.Contains(fault.From(err).Hint, thisSwarm) {
		t.Errorf("replaced under a swarm: %v", err)
	}
	h.check(h.move(pkitypes.SwarmStep{Authority: "swarm", Swarm: thisSwarm, Way: pkitypes.SwarmGone}))
	if _, serials := h.revoked(n); len(serials) != 2 {
		t.Errorf("revoked %q, want the node and the next root", serials)
	}
	if err := replace(); !errors.Is(err, errUsedBySwarm) || strings.Contains(fault.From(err).Hint, thisSwarm) {
		t.Errorf("replaced under the other swarm: %v", err)
	}
	h.check(h.move(pkitypes.SwarmStep{Authority: "swarm", Swarm: otherSwarm, Way: pkitypes.SwarmAway}))
	h.check(h.move(pkitypes.SwarmStep{Authority: "swarm", Swarm: otherSwarm, Way: pkitypes.SwarmGone}))
	h.check(replace())
	if _, err := h.node(boss, "swarm", thisSwarm, id); err != nil {
		t.Errorf("a node that comes back with its swarm: %v", err)
	}
}

// selfSigned is the certificate of a swarm's own CA for a key.
func (h *house) selfSigned(key crypto.Signer) *x509.Certificate {
	h.t.Helper()
	c, err := certs.NewSelfSigned(certs.Source{Now: h.now, Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "swarm-ca"}}, rootLifetime, certs.Constraints{})
	h.check(err)
	return c
}

// TestRevokedNode: a swarm does not know that a node's certificate is revoked, and asks for the next one: in vain.
func TestRevokedNode(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	n := h.create("swarm")
	boss := manager(n.Certificate())
	bad, good := strings.Repeat("1", 25), strings.Repeat("2", 25)
	for range 2 {
		for _, id := range []string{bad, good} {
			_, err := h.node(boss, "swarm", thisSwarm, id)
			h.check(err)
		}
	}
	for id, reason := range map[string]string{bad: "keyCompromise", good: "superseded"} {
		_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "swarm", CommonName: id, Reason: reason})
		h.check(err)
	}
	if _, err := h.node(boss, "swarm", thisSwarm, bad); !errors.Is(err, errNodeRevoked) {
		t.Errorf("the revoked node: %v", err)
	}
	if _, err := h.node(boss, "swarm", thisSwarm, good); err != nil {
		t.Errorf("a node whose certificate was replaced: %v", err)
	}
}
