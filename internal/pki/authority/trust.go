package authority

import (
	"context"
	"encoding/hex"
	"errors"

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/core"
)

// Origin says where the holder of a certificate renews it. It is not secret.
type Origin struct {
	Authority string   `json:"authority" yaml:"authority"`
	Members   []string `json:"members" yaml:"members"`                       // HOST:PORT of public ports
	Roots     []string `json:"roots" yaml:"roots"`                           // SHA-256 of the certificates that the members' own ones end with, hexadecimal
	Cluster   string   `json:"cluster,omitempty" yaml:"cluster,omitempty"`   // the ID of the members' cluster
	Standbys  []string `json:"standbys,omitempty" yaml:"standbys,omitempty"` // HOST:PORT of public ports that open at a failover
	Former    []string `json:"former,omitempty" yaml:"former,omitempty"`     // Members before the last failover, which an admin can undo
}

// Text returns the content of renew.yaml.
func (o Origin) Text() ([]byte, error) {
	text, err := yaml.Marshal(o)
	return append([]byte("# Where this certificate is renewed: `holdfast ca renew`, or by itself with `holdfast cert agent`. Not secret.\n"), text...), err
}

// Trust is what a host needs to go on trusting an authority and the members. Anybody may read it.
type Trust struct {
	CA    string   `json:"ca"`    // PEM: for relying parties, as in ca.pem
	Roots []string `json:"roots"` // as in Origin
	// Lists are the names under which the revocation lists are served that count for certificates of this authority: its own, and that of
	// the one that it has replaced. Earlier releases do not have the field.
	Lists []string `json:"lists,omitempty"`
	// Deltas are those of Lists that have a delta list.
	Deltas []string `json:"deltas,omitempty"`
	// Replaced has authorities that this one has replaced, PEM. Whoever holds a certificate of theirs should renew it now. They are not to be trusted.
	Replaced string `json:"replaced,omitempty"`

	// The rest says where the cluster is. Earlier releases do not send it.

	Cluster   string   `json:"cluster,omitempty"`
	Members   []string `json:"members,omitempty"`   // as in Origin
	Standbys  []string `json:"standbys,omitempty"`  // as in Origin
	Partial   bool     `json:"partial,omitempty"`   // Members lacks members that have not answered since this member started
	Endpoints []string `json:"endpoints,omitempty"` // client URLs, for the cluster's own issuers only
	Ancestors []string `json:"ancestors,omitempty"` // the clusters that this cluster has taken over from
	Stale     bool     `json:"stale,omitempty"`     // the member has no leader, so all of this may be out of date
	TakenOver bool     `json:"takenOver,omitempty"` // another cluster has taken over
	Successor string   `json:"successor,omitempty"` // the ID of that cluster
	Dismissed []string `json:"dismissed,omitempty"` // lost successors, from which an admin has returned to this cluster
}

func (d *Describer) roots() (digests []string) {
	for _, root := range d.own.Roots() {
		digest := certs.RootDigest(root)
		digests = append(digests, hex.EncodeToString(digest[:]))
	}
	return digests
}

// Members returns HOST:PORT of the members' public ports.
func (d *Describer) Members() []string { return d.o.AllEndpoints() }

// Origin returns where certificates of n are renewed; nil if they are not.
func (d *Describer) Origin(n *Named) *Origin {
	members := d.o.AllEndpoints()
	if !n.certify || n.Ended != nil || len(members) == 0 {
		return nil
	}
	return &Origin{Authority: n.Name, Members: members, Roots: d.roots(), Cluster: memberName(d.o.Cluster), Standbys: d.standbys()}
}

func (d *Describer) standbys() []string {
	if d.o.Standbys == nil {
		return nil
	}
	return d.o.Standbys()
}

// Trust reads the state that this member has applied.
func (d *Describer) Trust(ctx context.Context, name string) (*Trust, error) {
	n, err := d.directory.lookup(ctx, name, true)
	if err != nil {
		return nil, err
	}
	t, err := d.trustIn(ctx, n)
	if err != nil {
		return nil, err
	}
	t.Cluster, t.Members, t.Standbys = memberName(d.o.Cluster), d.o.AllEndpoints(), d.standbys()
	t.Stale, t.TakenOver = d.o.Core.Health(ctx, core.HealthLeader) != nil, d.o.Core.TakenOver()
	if d.o.Locate != nil {
		err = d.o.Locate(ctx, t)
	}
	if n.Mode != ModeRole {
		t.Endpoints = nil
	}
	return t, err
}

// trustIn returns what relying parties of n trust.
func (d *Describer) trustIn(ctx context.Context, n *Named) (*Trust, error) {
	if n.Certificate() == nil {
		return nil, ErrWaiting
	}
	anchors, err := d.directory.Anchors(ctx, n)
	if err != nil {
		return nil, err
	}
	t := &Trust{CA: string(certs.EncodeCertificates(anchors...)), Roots: d.roots(), Lists: []string{n.Name}}
	if n.rotation.Phase == Applied && n.Mode != ModeRole {
		t.Lists = append(t.Lists, n.Name+numbered(n.rotation.Generation-1))
	}
	if d.directory.NameAt(ctx, n.Name, "/v1/crl/"+n.Name+".crl") != n.Name {
		t.Lists[0] = n.keyedName()
	}
	keys, err := d.directory.generations(ctx, n)
	if err != nil {
		return nil, err
	}
	for i, name := range t.Lists {
		delta, err := d.lists.deltas(keys[i]).served(ctx)
		if err != nil {
			return nil, err
		}
		if delta != nil {
			t.Deltas = append(t.Deltas, name)
		}
	}
	t.Replaced, err = d.replacedBy(ctx, n)
	return t, err
}

// replacedBy returns the certificates of the last authorities that n has replaced, PEM.
func (d *Describer) replacedBy(ctx context.Context, n *Named) (string, error) {
	generation := n.rotation.Generation
	if n.Mode == ModeRole && !n.former {
		generation = d.own.current().rotation.Generation
	}
	var text []byte
	for g := max(0, generation-mostLinks); g < generation; g++ {
		if n.Mode == ModeRole {
			cert, err := d.own.appliedCertificate(ctx, n.Name+numbered(g))
			if err != nil || cert == nil {
				return "", err
			}
			text = append(text, certs.EncodeCertificates(cert)...)
			continue
		}
		former, err := d.directory.lookup(ctx, n.Name+numbered(g), true)
		if errors.Is(err, ErrNoSuchAuthority) { // it was replaced in another cluster
			continue
		}
		if err != nil {
			return "", err
		}
		text = append(text, certs.EncodeCertificates(former.Certificate())...)
	}
	return string(text), nil
}
