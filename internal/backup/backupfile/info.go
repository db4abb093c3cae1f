package backupfile

import (
	"crypto/ed25519"
	"encoding/json"
	"io"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

// Kind identifies the content of a file.
type Kind string

// Kinds of files.
const (
	KindState Kind = "state" // full backup
	KindLog   Kind = "log"   // incremental backup of the log entries after From

	KindAuthority Kind = "authority" // export of one CA, including its key
)

// Info is the metadata in a file's header. It is not encrypted, but it is covered by the signature.
type Info struct {
	Kind     Kind              `json:"kind"`
	Cluster  uint64            `json:"cluster,string"`
	Mode     string            `json:"mode"`            // command that created the cluster: server, etcd or consul
	Token    string            `json:"token,omitempty"` // etcd's cluster token
	Level    uint32            `json:"level"`           // feature level
	From     uint64            `json:"from,omitempty"`  // KindLog only: index that precedes the first entry
	Index    uint64            `json:"index"`           // index of the newest entry
	Term     uint64            `json:"term"`
	Revision int64             `json:"revision"` // etcd revision at Index; 0 if unknown (KindLog only)
	Time     time.Time         `json:"time"`     // point in time that the file captures
	Release  string            `json:"release"`  // release that wrote the file
	Signer   ed25519.PublicKey `json:"signer"`
	Code     string            `json:"-"` // ID of the recovery code that decrypts the file, if any

	// Digest and Origin complete the state.Position of the newest entry. Both fields are 0 below
	// feature level 7.
	Digest     uint64              `json:"digest,string,omitempty"`
	Origin     uint64              `json:"origin,string,omitempty"`
	History    backuptypes.History `json:"history,omitempty"`    // scheduled backups only
	Recipients []string            `json:"recipients,omitempty"` // KindState only: offline recipients, shortened by RecipientLabel

	Succession Succession `json:"succession,omitempty"` // set once the signing key has been rotated

	Replaced  bool     `json:"replaced,omitempty"`  // the cluster is read-only because another cluster has taken over
	Abandoned []string `json:"abandoned,omitempty"` // hexadecimal IDs of the successors that were given up
	// FailoverFrom is the cluster whose standby became this cluster, if any.
	FailoverFrom uint64 `json:"failoverFrom,string,omitempty"`

	// Deployments has the recovery code IDs of the values that cluster.backup.public-key has had.
	Deployments []string `json:"deployments,omitempty"`
	// Founder is the cluster that took its signing key from that setting, and from which this
	// cluster descends. It distinguishes unrelated clusters that started with the same files.
	Founder uint64 `json:"founder,string,omitempty"`
	// Restored is the value that cluster.restore.history had when the cluster was created, if any.
	Restored string `json:"restored,omitempty"`
	// RestoredAt is likewise cluster.restore.at, as config.ClusterRestore.Moment returns it.
	RestoredAt string `json:"restoredAt,omitempty"`
	// Host names the machine that wrote the file. Releases without this field do not set Restored.
	Host string `json:"host,omitempty"`

	padded bool // set only by ReadInfo; see CheckSize
}

// Secrets holds the secrets that are needed to use a state in addition to its rows.
type Secrets struct {
	Cluster []byte `json:"cluster,omitempty"` // cluster secret that encrypts rows; empty if members do not authenticate each other
}

// header is the body of Holdfast's age stanza.
type header struct {
	Info     Info      `json:"info"`
	Recovery *Recovery `json:"recovery,omitempty"`
	Padded   bool      `json:"padded,omitempty"`
}

const (
	stanzaType    = "holdfast.dev/backup"
	stanzaVersion = "1"
)

// headerStanza embeds the header as an extra stanza in the age header. It does not wrap a key.
type headerStanza struct{ body []byte }

// Wrap implements age.Recipient.
func (s headerStanza) Wrap([]byte) ([]*age.Stanza, error) {
	return []*age.Stanza{{Type: stanzaType, Args: []string{stanzaVersion}, Body: s.body}}, nil
}

// findHeader finds and decodes the header in a file's stanzas. body is the raw header, which the
// signature covers.
func findHeader(stanzas []*age.Stanza) (h header, body []byte, err error) {
	for _, s := range stanzas {
		if s.Type != stanzaType {
			continue
		}
		if len(s.Args) != 1 || s.Args[0] != stanzaVersion {
			return h, nil, ErrNoBackup.WithHint("this release does not support format version %q; restore the file with a newer release", s.Args)
		}
		if err := json.Unmarshal(s.Body, &h); err != nil || h.Info.Cluster == 0 || len(h.Info.Signer) != ed25519.PublicKeySize {
			return h, nil, ErrCorrupt.WithHint("the header is malformed")
		}
		if h.Recovery != nil {
			h.Info.Code = h.Recovery.Code
		}
		return h, s.Body, nil
	}
	return h, nil, ErrNoBackup.WithHint("the file is encrypted with age, but was not written by `holdfast backup create`")
}

// ReadInfo reads the header of a file without a key. The result is not authenticated.
func ReadInfo(r io.Reader) (Info, error) {
	var seen stanzaRecorder
	src := &source{r: r}
	_, _ = age.Decrypt(src, &seen) // always fails; only the stanzas are needed
	if src.err != nil {
		return Info{}, src.err
	}
	if seen.stanzas == nil {
		return Info{}, src.notAge()
	}
	h, _, err := findHeader(seen.stanzas)
	h.Info.padded = h.Padded
	return h.Info, err
}

// stanzaRecorder is an age identity that records the stanzas and never decrypts anything.
type stanzaRecorder struct{ stanzas []*age.Stanza }

// Unwrap implements age.Identity.
func (p *stanzaRecorder) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	p.stanzas = stanzas
	return nil, age.ErrIncorrectIdentity
}
