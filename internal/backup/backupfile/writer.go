package backupfile

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/sha512"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

// signContext is what a signature is for: Ed25519ph of RFC 8032.
const signContext = "holdfast.dev/backup@v1"

func signOptions() *ed25519.Options {
	return &ed25519.Options{Hash: crypto.SHA512, Context: signContext}
}

// Options say what a file is, who can open it, and who signs it.
type Options struct {
	Info       Info // Signer is filled in
	Secrets    Secrets
	Recovery   *Recovery       // nil: there is no recovery code
	Recipients []age.Recipient // offline
	Signer     ed25519.PrivateKey
}

// Writer writes one file. Close finishes it; without that it does not open.
type Writer struct {
	sealed io.WriteCloser // age's
	digest hash.Hash
	body   *zstd.Encoder
	signer ed25519.PrivateKey
}

// NewWriter begins a file. What is written to it is compressed, encrypted and signed.
func NewWriter(w io.Writer, o Options) (*Writer, error) {
	if o.Recovery == nil && len(o.Recipients) == 0 {
		return nil, ErrNoRecovery
	}
	o.Info.Signer, _ = o.Signer.Public().(ed25519.PublicKey)
	head, err := json.Marshal(header{Info: o.Info, Recovery: o.Recovery})
	if err != nil {
		return nil, err
	}
	recipients := []age.Recipient{headerStanza{head}}
	if o.Recovery != nil {
		r, err := Recipient(o.Recovery.Recipient)
		if err != nil {
			return nil, err
		}
		recipients = append(recipients, anyKind{r})
	}
	for _, r := range o.Recipients {
		recipients = append(recipients, anyKind{r})
	}
	out := &Writer{digest: sha512.New(), signer: o.Signer}
	if out.sealed, err = age.Encrypt(w, recipients...); err != nil {
		return nil, err
	}
	out.digest.Write(head)
	secrets, err := json.Marshal(o.Secrets)
	if err != nil {
		return nil, err
	}
	plain := io.MultiWriter(out.digest, out.sealed)
	if _, err := plain.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(secrets))), secrets...)); err != nil {
		return nil, err
	}
	clear(secrets)
	out.body, err = zstd.NewWriter(plain, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowBytes))
	return out, err
}

// windowBytes bounds what a reader has to remember to decompress.
const windowBytes = 4 << 20

// anyKind lets recipients of age's two kinds of keys stand together: whoever names an older one has decided that it is good enough.
type anyKind struct{ age.Recipient }

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) { return w.body.Write(p) }

// Close signs and ends the file.
func (w *Writer) Close() error {
	if err := w.body.Close(); err != nil {
		return err
	}
	signature, err := w.signer.Sign(nil, w.digest.Sum(nil), signOptions())
	if err != nil {
		return err
	}
	if _, err := w.sealed.Write(signature); err != nil {
		return err
	}
	return w.sealed.Close()
}

// encryptSmall encrypts a secret that fits into memory.
func encryptSmall(recipient string, secret []byte) ([]byte, error) {
	r, err := Recipient(recipient)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	w, err := age.Encrypt(&out, r)
	if err != nil {
		return nil, err
	}
	_, err = w.Write(secret)
	err = errors.Join(err, w.Close())
	return out.Bytes(), err
}
