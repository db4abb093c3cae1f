package certlog

import (
	"crypto/ed25519"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Verification errors.
var (
	ErrBadCheckpoint = fault.New(fault.Invalid, "not a signed checkpoint of a certificate log")
	ErrOtherLog      = fault.New(fault.Conflict, "the checkpoint belongs to a different log")
	ErrRewritten     = fault.New(fault.Conflict, "the log is not consistent with the checkpoint")
	ErrBadProof      = fault.New(fault.Invalid, "the proof does not show that the certificate is in the log")
)

const (
	// originPrefix followed by the log's public key forms the log's origin. Saving a checkpoint
	// therefore pins the key.
	originPrefix = "holdfast.dev/log/"
	// maxSize is well above any realistic log size and well below the size at which tlog's
	// arithmetic overflows.
	maxSize = 1 << 48
)

// Checkpoint is a signed tree head. The signing key is part of its origin.
type Checkpoint struct {
	Origin string    `json:"origin"`
	Key    string    `json:"key"` // verifier key in the format used by signed note tools
	Size   int64     `json:"size"`
	Root   tlog.Hash `json:"root"`
	Text   string    `json:"checkpoint"` // the signed note
}

// ParseCheckpoint parses a checkpoint and verifies its signature. Anyone can create a log, so the
// caller must compare the result with a trusted checkpoint.
func ParseCheckpoint(text string) (Checkpoint, error) {
	bad := func(why string) (Checkpoint, error) {
		return Checkpoint{}, ErrBadCheckpoint.WithHint("%s; use the unmodified output of holdfast ca log checkpoint, in UTF-8", why)
	}
	var plain strings.Builder // text without the whitespace that email clients and editors add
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
		return bad("the first line is not " + originPrefix + "KEY")
	}
	verifier, key, err := verifierOf(public)
	if err != nil {
		return Checkpoint{}, err
	}
	signed, err := note.Open([]byte(text), note.VerifierList(verifier))
	if err != nil {
		return bad("the signature is missing or invalid")
	}
	lines := strings.Split(signed.Text, "\n")
	if len(lines) < 4 {
		return bad("the size or the hash is missing")
	}
	if c.Size, err = strconv.ParseInt(lines[1], 10, 64); err != nil || c.Size < 0 || c.Size > maxSize {
		return bad("the second line is not a valid size")
	}
	if c.Root, err = tlog.ParseHash(lines[2]); err != nil {
		return bad("the third line is not a valid hash")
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
		return ErrOtherLog.WithHint("the checkpoint is from %s, but this log is %s. Check whether this is a different cluster (--context), or was restored from a backup that predates its log", kept.Origin, c.Origin)
	}
	return nil
}

// continues verifies that the log is an append-only extension of kept, and returns the new
// checkpoint.
func continues(h pkitypes.LogHead, kept Checkpoint) (Checkpoint, error) {
	now, err := ParseCheckpoint(h.Checkpoint)
	if err == nil {
		err = now.SameLog(kept)
	}
	if err != nil {
		return Checkpoint{}, err
	}
	if kept.Size > 0 && tlog.CheckTree(h.Consistency, now.Size, now.Root, kept.Size, kept.Root) != nil {
		return Checkpoint{}, ErrRewritten.WithHint("the log's %d entries do not begin with the checkpoint's %d, so the cluster was restored or tampered with. "+
			"Keep the file as evidence, and run: holdfast ca log checkpoint. See docs/certificates/certificate-log.md#after-a-restore", now.Size, kept.Size)
	}
	return now, nil
}

// Includes verifies the inclusion proof of e against the checkpoint.
func (c Checkpoint) Includes(e pkitypes.LogEntry) error {
	if tlog.CheckRecord(e.Proof, c.Size, c.Root, e.Index, tlog.RecordHash(e.Leaf)) != nil {
		return ErrBadProof.WithHint("entry %d of %d is a different certificate, or the proof was modified", e.Index, c.Size)
	}
	return nil
}

// signer is a note.Signer whose name contains its public key.
type signer struct {
	note.Verifier
	key ed25519.PrivateKey
}

// Sign implements note.Signer.
func (s signer) Sign(text []byte) ([]byte, error) { return ed25519.Sign(s.key, text), nil }

// signCheckpoint returns a signed checkpoint in the format that ParseCheckpoint accepts.
func signCheckpoint(key ed25519.PrivateKey, size int64, root tlog.Hash) (string, error) {
	v, _, err := verifierOf(ed25519.PublicKey(key[ed25519.SeedSize:]))
	if err != nil {
		return "", err
	}
	text, err := note.Sign(&note.Note{Text: fmt.Sprintf("%s\n%d\n%s\n", v.Name(), size, root)}, signer{v, key})
	return string(text), err
}
