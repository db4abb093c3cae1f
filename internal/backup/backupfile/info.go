package backupfile

import (
	"crypto/ed25519"
	"encoding/json"
	"io"
	"time"

	"filippo.io/age"
)

// Kind is what a file holds.
type Kind string

// The kinds.
const (
	KindState Kind = "state" // a whole state
	KindLog   Kind = "log"   // what the log did after From

	KindAuthority Kind = "authority" // one authority, with its key
)

// Info is what a file says of itself in its header, which anybody can read and the signature covers.
type Info struct {
	Kind     Kind              `json:"kind"`
	Cluster  uint64            `json:"cluster,string"`
	Mode     string            `json:"mode"`            // which command made the cluster: server, etcd or consul
	Token    string            `json:"token,omitempty"` // etcd's cluster token
	Level    uint32            `json:"level"`           // feature level
	From     uint64            `json:"from,omitempty"`  // KindLog: the entry before the first
	Index    uint64            `json:"index"`           // of the newest entry
	Term     uint64            `json:"term"`
	Revision int64             `json:"revision"` // of the etcd space after Index; KindLog: 0 if unknown
	Time     time.Time         `json:"time"`     // of that moment
	Release  string            `json:"release"`  // that wrote the file
	Signer   ed25519.PublicKey `json:"signer"`
	Code     string            `json:"-"` // id of the recovery code that opens the file; empty: none does. Only ReadInfo sets it

	// Digest and Origin complete the state.Position of the newest entry. They are 0 below feature level 7.
	Digest     uint64   `json:"digest,string,omitempty"`
	Origin     uint64   `json:"origin,string,omitempty"`
	History    History  `json:"history,omitempty"`    // in the files of a schedule
	Recipients []string `json:"recipients,omitempty"` // KindState: the offline recipients, as RecipientLabel shortens them

	Succession Succession `json:"succession,omitempty"` // once the signer was replaced
}

// Secrets are what a state needs beside its rows.
type Secrets struct {
	Cluster []byte `json:"cluster,omitempty"` // the cluster secret, under which rows are sealed; none where members do not authenticate each other
}

// header is the body of the stanza.
type header struct {
	Info     Info      `json:"info"`
	Recovery *Recovery `json:"recovery,omitempty"`
}

const (
	stanzaType    = "holdfast.dev/backup"
	stanzaVersion = "1"
)

// headerStanza carries the header among age's own. It wraps no key.
type headerStanza struct{ body []byte }

// Wrap implements age.Recipient.
func (s headerStanza) Wrap([]byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: stanzaType, Args: []string{stanzaVersion}, Body: s.body}}, nil
}

// findHeader reads the header among the stanzas of a file; body is what the signature covers.
func findHeader(stanzas []*age.Stanza) (h header, body []byte, err error) {
	for _, s := range stanzas {
		if s.Type != stanzaType {
			continue
		}
		if len(s.Args) != 1 || s.Args[0] != stanzaVersion {
			return h, nil, ErrNoBackup.WithHint("it has version %q, which this release does not know: restore it with a newer one", s.Args)
		}
		if err := json.Unmarshal(s.Body, &h); err != nil || h.Info.Cluster == 0 || len(h.Info.Signer) != ed25519.PublicKeySize {
			return h, nil, ErrDamaged.WithHint("its header is malformed")
		}
		return h, s.Body, nil
	}
	return h, nil, ErrNoBackup.WithHint("it is a file of age's, but not one that `holdfast backup` made")
}

// ReadInfo reads the header of a file without a key. Nothing of it is authenticated.
func ReadInfo(r io.Reader) (Info, error) {
	var seen peek
	src := &source{r: r}
	_, _ = age.Decrypt(src, &seen) // it opens nothing
	if src.err != nil {
		return Info{}, src.err
	}
	if seen.stanzas == nil {
		return Info{}, src.notAge()
	}
	h, _, err := findHeader(seen.stanzas)
	if h.Recovery != nil {
		h.Info.Code = h.Recovery.Code
	}
	return h.Info, err
}

// peek is an identity that opens nothing.
type peek struct{ stanzas []*age.Stanza }

// Unwrap implements age.Identity.
func (p *peek) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	p.stanzas = stanzas
	return nil, age.ErrIncorrectIdentity
}
