package certlog

import (
	"bytes"
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// The errors of verification.
var (
	ErrBadCheckpoint = fault.New(fault.Invalid, "not a signed checkpoint of a certificate log")
	ErrOtherLog      = fault.New(fault.Conflict, "the checkpoint is of another log")
	ErrRewritten     = fault.New(fault.Conflict, "the log does not continue the checkpoint")
	ErrBadProof      = fault.New(fault.Invalid, "the proof does not show that the certificate is in the log")
)

const (
	// originPrefix and the log's public key are its name. So whoever keeps a checkpoint has pinned the key.
	originPrefix = "holdfast.dev/log/"
	// maxSize is far more entries than a log can have, and far less than what overflows the arithmetic of tlog.
	maxSize = 1 << 48
)

// Checkpoint is a state of a log, signed by the key that its origin names.
type Checkpoint struct {
	Origin string    `json:"origin"`
	Key    string    `json:"key"` // as other programs that verify signed notes want it
	Size   int64     `json:"size"`
	Root   tlog.Hash `json:"root"`
	Text   string    `json:"checkpoint"` // the signed note
}

// ParseCheckpoint reads a checkpoint and verifies its signature. Anybody can make a log: compare the result with a checkpoint that you trust.
func ParseCheckpoint(text string) (Checkpoint, error) {
	bad := func(why string) (Checkpoint, error) {
		return Checkpoint{}, ErrBadCheckpoint.WithHint("%s; it has to be what holdfast ca log checkpoint has printed, in UTF-8", why)
	}
	var plain strings.Builder // without what mail and editors add
	for line := range strings.Lines(userfile.Trim(text)) {
		plain.WriteString(strings.TrimSpace(line))
		plain.WriteByte('\n')
	}
	text = plain.String()
	c := Checkpoint{Text: text}
	c.Origin, _, _ = strings.Cut(text, "\n")
	digits, ours := strings.CutPrefix(c.Origin, originPrefix)
	public, err := hex.DecodeString(digits)
	if !ours || err != nil || len(public) != ed25519.PublicKeySize {
		return bad("its first line is not " + originPrefix + "KEY")
	}
	verifier, key, err := verifierOf(public)
	if err != nil {
		return Checkpoint{}, err
	}
	signed, err := note.Open([]byte(text), note.VerifierList(verifier))
	if err != nil {
		return bad("its signature is missing or does not verify")
	}
	lines := strings.Split(signed.Text, "\n")
	if len(lines) < 4 {
		return bad("it lacks the size or the hash")
	}
	if c.Size, err = strconv.ParseInt(lines[1], 10, 64); err != nil || c.Size < 0 || c.Size > maxSize {
		return bad("its second line is no size")
	}
	if c.Root, err = tlog.ParseHash(lines[2]); err != nil {
		return bad("its third line is no hash")
	}
	c.Key = key
	return c, nil
}

func verifierOf(public ed25519.PublicKey) (v note.Verifier, key string, err error) {
	if key, err = note.NewEd25519VerifierKey(originPrefix+hex.EncodeToString(public), public); err == nil {
		v, err = note.NewVerifier(key)
	}
	return v, key, err
}

// SameLog returns an error unless both checkpoints are signed by the same key.
func (c Checkpoint) SameLog(kept Checkpoint) error {
	if c.Origin != kept.Origin {
		return ErrOtherLog.WithHint("it is of %s, and this is %s: is it another cluster (--context), or one that was restored from a backup that is older than its log?", kept.Origin, c.Origin)
	}
	return nil
}

// Head is the newest checkpoint, with the proof that it continues an earlier one.
type Head struct {
	Checkpoint  string         `json:"checkpoint"`
	Consistency tlog.TreeProof `json:"consistency,omitempty"`
}

// Continues returns the new checkpoint if its log begins with all entries of kept, unchanged.
func (h Head) Continues(kept Checkpoint) (Checkpoint, error) {
	now, err := ParseCheckpoint(h.Checkpoint)
	if err == nil {
		err = now.SameLog(kept)
	}
	if err != nil {
		return Checkpoint{}, err
	}
	if kept.Size > 0 && tlog.CheckTree(h.Consistency, now.Size, now.Root, kept.Size, kept.Root) != nil {
		return Checkpoint{}, ErrRewritten.WithHint("it has %d entries, which do not begin with the %d that it had. If the cluster was restored from an older backup, it has "+
			"forgotten certificates that are still valid; if not, somebody has changed its state. Keep the file as evidence; holdfast ca log checkpoint prints a new one", now.Size, kept.Size)
	}
	return now, nil
}

// Entry is an entry of the log, with the proof that it is there.
type Entry struct {
	Index int64            `json:"index"`
	Leaf  []byte           `json:"leaf"` // the certificate, DER; or see Record
	Proof tlog.RecordProof `json:"proof"`
}

// recordLeaf begins the leaf of a record without a certificate. No DER of a certificate begins so.
const recordLeaf = "record "

// Record returns ISSUER/SERIAL if only that is known of the entry's certificate.
func (e Entry) Record() (name string, ok bool) {
	rest, ok := bytes.CutPrefix(e.Leaf, []byte(recordLeaf))
	return string(rest), ok
}

// Includes returns an error unless the entry is in the log, at its index.
func (c Checkpoint) Includes(e Entry) error {
	if tlog.CheckRecord(e.Proof, c.Size, c.Root, e.Index, tlog.RecordHash(e.Leaf)) != nil {
		return ErrBadProof.WithHint("entry %d of %d is another one, or the proof was changed", e.Index, c.Size)
	}
	return nil
}

// signer is a note.Signer whose name has its key.
type signer struct {
	note.Verifier
	key ed25519.PrivateKey
}

// Sign implements note.Signer.
func (s signer) Sign(text []byte) ([]byte, error) { return ed25519.Sign(s.key, text), nil }

// signCheckpoint returns the text that ParseCheckpoint reads.
func signCheckpoint(key ed25519.PrivateKey, size int64, root tlog.Hash) (string, error) {
	v, _, err := verifierOf(ed25519.PublicKey(key[ed25519.SeedSize:]))
	if err != nil {
		return "", err
	}
	text, err := note.Sign(&note.Note{Text: fmt.Sprintf("%s\n%d\n%s\n", v.Name(), size, root)}, signer{v, key})
	return string(text), err
}
