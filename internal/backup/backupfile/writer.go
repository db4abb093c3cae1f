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

// signContext is the context string of the Ed25519ph signature (RFC 8032).
const signContext = "holdfast.dev/backup@v1"

func signOptions() *ed25519.Options {
	return &ed25519.Options{Hash: crypto.SHA512, Context: signContext}
}

// Options specifies a file's metadata, recipients and signing key.
type Options struct {
	Info       Info // NewWriter sets Info.Signer
	Secrets    Secrets
	Recovery   *Recovery       // nil if there is no recovery code
	Recipients []age.Recipient // offline recipients
	Signer     ed25519.PrivateKey
}

// Writer writes one backup file. The file is not valid until Close has been called.
type Writer struct {
	sealed io.WriteCloser  // age encryption stream
	plain  *countingWriter // writes to digest and sealed
	head   int64           // size of the age header and nonce
	padded bool
	digest hash.Hash
	body   *zstd.Encoder
	signer ed25519.PrivateKey
}

// NewWriter returns a Writer that compresses, encrypts and signs the data written to it.
func NewWriter(w io.Writer, o Options) (*Writer, error) {
	if o.Recovery == nil && len(o.Recipients) == 0 {
		return nil, ErrNoRecovery
	}
	o.Info.Signer, _ = o.Signer.Public().(ed25519.PublicKey)
	padded := o.Info.Kind == KindState
	head, err := json.Marshal(header{Info: o.Info, Recovery: o.Recovery, Padded: padded})
	if err != nil {
		return nil, err
	}
	recipients := []age.Recipient{headerStanza{head}}
	if o.Recovery != nil {
		r, err := Recipient(o.Recovery.Recipient)
		if err != nil {
			return nil, err
		}
		recipients = append(recipients, mixedRecipient{r})
	}
	for _, r := range o.Recipients {
		recipients = append(recipients, mixedRecipient{r})
	}
	out := &Writer{digest: sha512.New(), signer: o.Signer, padded: padded}
	file := &countingWriter{w: w}
	if out.sealed, err = age.Encrypt(file, recipients...); err != nil {
		return nil, err
	}
	out.digest.Write(head)
	secrets, err := json.Marshal(o.Secrets)
	if err != nil {
		return nil, err
	}
	out.head, out.plain = file.n, &countingWriter{w: io.MultiWriter(out.digest, out.sealed)}
	if _, err := out.plain.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(secrets))), secrets...)); err != nil {
		return nil, err
	}
	clear(secrets)
	out.body, err = zstd.NewWriter(out.plain, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowBytes))
	return out, err
}

// windowBytes is the zstd window size, which bounds the memory needed for decompression.
const windowBytes = 4 << 20

// mixedRecipient allows classic and post-quantum age recipients to be mixed in one file. An admin
// who configures a classic recipient has accepted its weaker guarantees.
type mixedRecipient struct{ age.Recipient }

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) { return w.body.Write(p) }

// Close appends the signature and finishes the file.
func (w *Writer) Close() error {
	if err := w.body.Close(); err != nil {
		return err
	}
	if w.padded {
		if _, err := w.plain.Write(padding(w.head, w.plain.n+ed25519.SignatureSize)); err != nil {
			return err
		}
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
