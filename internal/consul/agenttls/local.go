package agenttls

import (
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Files in the data directory.
const (
	// UnlockFile lets the agent follow the cluster from Require to a lower stage. An operator
	// creates the file, and the agent deletes the file when it has left Require.
	UnlockFile = "tls-allow-plaintext"
	// ResetFile makes the agent forget its keys and stage at its next start. An operator creates
	// the file, and the agent deletes the file.
	ResetFile = "tls-reset"
)

// Directory is an agent's data directory.
type Directory interface {
	Path(elem ...string) string
	LoadJSON(name string, v any) (ok bool, err error)
	StoreJSON(name string, v any) error
	Remove(name string) error
}

// Gossip is the part of an agent that holds the gossip keys and knows the other agents.
type Gossip interface {
	gossipKeys
	Members() []consultypes.Member
	Announce(text string) error
}

type gossipKeys interface {
	Encrypted() bool
	GossipKeys() (keys [][]byte, fixed bool)
	LearnGossipKey(key []byte) error
	SetGossipLevel(level agent.GossipLevel) error
}

// Options configure a Local.
type Options struct {
	Node   string
	Domain string // DATACENTER.DOMAIN
	Names  Names  // additional names for the certificate of a client agent
	Data   Directory
	authn.Env

	// Issuing is true on a server that has certificate files and auto_encrypt.allow_tls.
	Issuing bool
	// Pinned is true if the configuration forbids plaintext RPC, as auto_encrypt.tls does.
	Pinned bool
	// Files verifies servers until the agent knows their issuers. It may be nil.
	Files *authn.Identity
	// HTTPS, if not nil, serves the agent's certificate.
	HTTPS *authn.Identity
	// Server is nil on a client agent.
	Server *ServerOptions

	// The following functions are not called before Run, or before the RPC port is served.
	NodeID    func() string
	Gossip    func() Gossip
	Token     func() string   // the agent's ACL token
	Servers   func() []string // the RPC addresses of the other servers
	Reconnect func(outdated func(net.Conn) bool)
}

// document is what an agent persists.
type document struct {
	Key         []byte  `json:"key,omitempty"`       // PEM
	IssuerKey   []byte  `json:"issuerKey,omitempty"` // PEM; only on a server
	Issuer      []byte  `json:"issuer,omitempty"`    // DER; only on a server
	Certificate []byte  `json:"certificate,omitempty"`
	Cluster     cluster `json:"cluster"` // as last received
	Stage       Stage   `json:"stage"`   // this agent's stage
	KeyID       int64   `json:"keyID,omitempty"`
}

// held is a document in parsed form.
type held struct {
	document
	key      crypto.Signer
	issuer   authn.Pair
	roots    []*x509.Certificate
	leaf     *x509.Certificate // self-signed unless signedBy is set; nil without a key
	signedBy []byte            // the root that signed leaf
}

// Local is the part of every agent that holds its keys and follows the cluster's stage.
type Local struct {
	o       Options
	tls     *authn.Enrolled
	service *Service // nil on a client agent
	wake    chan struct{}

	mu        sync.Mutex
	held      held
	wanted    bool   // an enrollment call is due
	complaint string // the last problem that was logged
}

// Open loads an agent's keys and stage. The agent's connections follow that stage at once.
func Open(o Options) (*Local, error) {
	l := &Local{o: o, wake: make(chan struct{}, 1)}
	enrolled := authn.EnrolledOptions{Files: o.Files}
	if o.Server != nil {
		l.service = &Service{ServerOptions: *o.Server, local: l}
		enrolled.Serve = l.service.serve
	}
	l.tls = authn.NewEnrolled(enrolled, o.Env)
	if l.exists(ResetFile) {
		if err := o.Data.Remove(layout.AgentTLS); err != nil {
			return nil, err
		}
		if err := os.Remove(o.Data.Path(ResetFile)); err != nil {
			return nil, err
		}
		o.Log.Warn("discarded this agent's issued certificate and TLS stage", "file", o.Data.Path(ResetFile))
	}
	var d document
	if _, err := o.Data.LoadJSON(layout.AgentTLS, &d); err != nil {
		return nil, fmt.Errorf("loading this agent's certificate: %w", err)
	}
	l.held.document, l.wanted = d, d.Key != nil || d.Stage != Off || o.Pinned || o.Issuing
	if !l.wanted {
		return l, nil
	}
	return l, l.updateLocked(d, nil)
}

// TLS returns the identity with which the agent dials and accepts RPC connections.
func (l *Local) TLS() *authn.Enrolled { return l.tls }

// Service returns the Service of a server, and nil on a client agent.
func (l *Local) Service() *Service { return l.service }

// Stage returns this agent's stage.
func (l *Local) Stage() Stage { return l.current().Stage }

// GossipLevel returns the level with which gossip must start.
func (l *Local) GossipLevel() agent.GossipLevel { return levelOf(l.Stage()) }

// Roots returns the issuers that this agent trusts.
func (l *Local) Roots() []*x509.Certificate { return l.current().roots }

// RootsIndex returns a number that increases when Roots changes.
func (l *Local) RootsIndex() uint64 { return uint64(l.current().Cluster.Changed) }

func levelOf(s Stage) agent.GossipLevel {
	return [...]agent.GossipLevel{agent.GossipConfigured, agent.GossipConfigured, agent.GossipAccept, agent.GossipSend, agent.GossipRequire, agent.GossipSettled}[s]
}

func (l *Local) current() held {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.held
}

func (l *Local) gossip() Gossip         { return l.o.Gossip() }
func (l *Local) issuerPair() authn.Pair { return l.current().issuer }
func (l *Local) source() certs.Source   { return certs.Source{Now: l.o.Now(), Rand: l.o.Rand} }

// exists reports whether an operator has created a file in the data directory.
func (l *Local) exists(name string) bool {
	_, err := os.Lstat(l.o.Data.Path(name))
	return err == nil
}

// gossipKey returns the primary gossip key if this agent has received the key with the given ID.
func (l *Local) gossipKey(id int64) []byte {
	if keys, _ := l.gossip().GossipKeys(); len(keys) > 0 && l.current().KeyID == id {
		return keys[0]
	}
	return nil
}

// complain logs an error, unless it repeats the previous error.
func (l *Local) complain(err error) {
	if err == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if text := explain(err); text != l.complaint {
		l.complaint = text
		attrs := []any{"error", text}
		if strings.Contains(text, "node:write") || strings.Contains(text, "ACL not found") {
			attrs = append(attrs, "hint", "if the servers enforce ACLs, set acl.tokens.agent to a token with node:write for this node, and reload the agent")
		}
		l.o.Log.Warn("this agent's certificate or TLS stage is not up to date; retrying", attrs...)
	}
}

func newKey(random io.Reader) (crypto.Signer, []byte, error) {
	key, err := certs.GenerateKey(random)
	if err != nil {
		return nil, nil, err
	}
	text, err := certs.EncodeKey(key)
	return key, text, err
}

// parse parses d, and generates the keys that it lacks.
func (l *Local) parse(d document) (h held, err error) {
	if d.Key == nil {
		if _, d.Key, err = newKey(l.o.Rand); err != nil {
			return h, err
		}
	}
	if l.service == nil {
		d.Issuer, d.IssuerKey = nil, nil
	} else if d.Issuer == nil {
		key, text, err := newKey(l.o.Rand)
		if err != nil {
			return h, err
		}
		issuer, err := newIssuer(l.source(), l.o.Node, key)
		if err != nil {
			return h, err
		}
		d.Issuer, d.IssuerKey, d.Certificate = issuer.Raw, text, nil
	}
	h.document = d
	if h.key, err = certs.ParseKey(d.Key); err != nil {
		return h, err
	}
	for _, der := range d.Cluster.Roots {
		root, err := parseIssuer(der)
		if err != nil {
			return h, err
		}
		h.roots = append(h.roots, root)
	}
	if l.service != nil {
		err = l.certifyServer(&h)
	} else {
		err = l.certifyClient(&h)
	}
	return h, err
}

// certifyServer sets the certificate of a server, which the server issues itself. It therefore
// needs no quorum after its certificate has expired.
func (l *Local) certifyServer(h *held) error {
	issuer, err := parseIssuer(h.Issuer)
	if err != nil {
		return err
	}
	key, err := certs.ParseKey(h.IssuerKey)
	if err != nil {
		return err
	}
	h.issuer = authn.Pair{Chain: []*x509.Certificate{issuer}, Key: key}
	if h.Cluster.trusts(h.Issuer) {
		h.signedBy = h.Issuer
	}
	if h.leaf = l.held.leaf; renewable(h.leaf, l.o.Now()) || !certs.KeyMatches(h.key, h.leaf) {
		h.leaf, err = newLeaf(l.source(), l.o.Node, authn.ServerUnit, Names{DNS: []string{"server." + l.o.Domain}}, h.key.Public(), h.issuer)
	}
	return err
}

// certifyClient sets the certificate of a client agent. Without an issued certificate from a
// trusted root, that is a self-signed certificate, which only carries the key.
func (l *Local) certifyClient(h *held) (err error) {
	if leaf, err := parseCertificate(h.Certificate); err == nil && certs.KeyMatches(h.key, leaf) && leaf.Subject.CommonName == l.o.Node {
		if i := slices.IndexFunc(h.roots, func(root *x509.Certificate) bool { return leaf.CheckSignatureFrom(root) == nil }); i >= 0 {
			h.leaf, h.signedBy = leaf, h.roots[i].Raw
			return nil
		}
	}
	h.Certificate = nil
	h.leaf, err = newLeaf(l.source(), l.o.Node, authn.NodeUnit, Names{}, h.key.Public(), authn.Pair{Key: h.key})
	return err
}

// updateLocked persists d and applies it. If g is not nil, updateLocked first moves as close to the
// cluster's stage as this agent can.
func (l *Local) updateLocked(d document, g Gossip) error {
	h, err := l.parse(d)
	if err != nil {
		return err
	}
	old := l.held
	if g != nil {
		if err := l.chooseStage(&h, g); err != nil {
			return err
		}
	}
	if !reflect.DeepEqual(h.document, old.document) {
		if err := l.o.Data.StoreJSON(layout.AgentTLS, h.document); err != nil {
			return fmt.Errorf("storing this agent's certificate: %w", err)
		}
	}
	l.held = h
	own := authn.Pair{Chain: []*x509.Certificate{h.leaf}, Key: h.key}
	strict := l.o.Pinned || h.Stage >= Require
	err = l.tls.Set(authn.EnrolledState{
		Own: own, Certified: h.signedBy != nil, Roots: h.roots, Revoked: slices.Collect(maps.Keys(h.Cluster.Revoked)),
		AcceptTLS: l.o.Issuing || strict || h.Stage >= Enroll, DialTLS: strict || h.Stage >= Prefer, RequireTLS: strict,
	})
	if l.o.HTTPS != nil {
		err = errors.Join(err, l.o.HTTPS.Present(own))
	}
	if old.leaf == nil || !certs.KeyMatches(h.key, old.leaf) {
		l.o.Log.Info("this agent's key for TLS between agents", "fingerprint", Fingerprint(certs.KeyDigest(h.leaf)), "stage", h.Stage.String())
	}
	if h.Stage == old.Stage {
		return err
	}
	l.o.Log.Info("changed this agent's TLS stage", "stage", h.Stage.String())
	if old.Stage >= Require && h.Stage < Require || old.Stage < Require && h.Stage >= Require { // a file from an earlier attempt must not count
		if gone := os.Remove(l.o.Data.Path(UnlockFile)); !errors.Is(gone, fs.ErrNotExist) {
			err = errors.Join(err, gone)
		}
	}
	if levelOf(h.Stage) != levelOf(old.Stage) {
		err = errors.Join(err, g.SetGossipLevel(levelOf(h.Stage)))
	}
	return err
}

// chooseStage sets the stage of h to that of the cluster, unless the agent lacks something for that
// stage or must not leave Require.
func (l *Local) chooseStage(h *held, g Gossip) error {
	c := &h.Cluster
	keys, fixed := g.GossipKeys()
	if len(keys) == 0 {
		h.KeyID = 0
	}
	switch {
	case c.KeyID == 0 || c.KeyID == h.KeyID:
	case fixed || c.Stage >= Require && len(keys) > 0:
		h.KeyID = c.KeyID
	case c.KeyHolder == l.o.Node && l.service != nil && h.signedBy != nil && c.Stage == Accept:
		if err := g.LearnGossipKey(nil); err != nil {
			return err
		}
		h.KeyID = c.KeyID
	}
	target := c.Stage
	if h.signedBy == nil || h.KeyID != c.KeyID {
		target = min(target, max(h.Stage, Enroll))
	}
	if h.Stage >= Require && target < Require && (l.o.Pinned || !l.exists(UnlockFile)) {
		target = Require
	}
	if h.Stage = target; target < Accept && c.KeyID == 0 {
		h.KeyID = 0
	}
	return nil
}
