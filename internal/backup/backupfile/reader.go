package backupfile

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/ed25519"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"io"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Keys holds the keys used to decrypt and verify files. The recovery code alone is sufficient. A
// caller that uses an age identity instead must also set Signer or AnySigner.
type Keys struct {
	Code       *seal.Secret
	MoreCodes  []seal.Secret
	Identities []age.Identity
	Signer     ed25519.PublicKey
	AnySigner  bool
	Successors bool // also accept the successors of Signer
}

// Reader reads one backup file. The data must not be trusted until Read returns io.EOF.
type Reader struct {
	Info    Info
	Secrets Secrets

	body     *zstd.Decoder
	signed   *signedReader
	identity age.Identity // identity that decrypted the file
}

// Open reads the header of a backup file and returns a Reader for its content.
func Open(r io.Reader, k Keys) (*Reader, error) {
	src := &source{r: r}
	o := &opener{keys: k}
	plain, err := age.Decrypt(src, o)
	switch {
	case src.err != nil:
		return nil, src.err
	case o.err != nil:
		return nil, o.err
	case o.head == nil:
		return nil, src.notAge()
	case err != nil:
		return nil, ErrCorrupt.WithHint("the header was modified")
	}
	if err := o.checkSigner(); err != nil {
		return nil, err
	}
	s := &signedReader{src: bufio.NewReaderSize(plain, 128<<10), raw: src, digest: sha512.New(), signer: o.header.Info.Signer}
	s.digest.Write(o.head)
	out := &Reader{Info: o.header.Info, signed: s, identity: o.identity}
	if out.Secrets, err = readSecrets(s); err != nil {
		return nil, cmp.Or(src.err, err)
	}
	out.body, err = zstd.NewReader(s, zstd.WithDecoderMaxWindow(2*windowBytes), zstd.WithDecoderLowmem(true))
	return out, err
}

// Read implements io.Reader.
func (r *Reader) Read(p []byte) (int, error) {
	n, err := r.body.Read(p)
	if err == nil || err == io.EOF && r.signed.verified {
		return n, err
	}
	if err == io.EOF {
		return n, ErrCorrupt.WithHint("the file is truncated")
	}
	if r.signed.err != nil {
		err = r.signed.err
	}
	var f *fault.Error
	if errors.As(err, &f) || r.signed.raw.err != nil {
		return n, err
	}
	return n, ErrCorrupt.WithHint("decompression failed: %v", err)
}

// Finish reads the rest of the file and returns nil if the file is complete and its signature is
// valid.
func (r *Reader) Finish() error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// Close releases the resources of the Reader.
func (r *Reader) Close() { r.body.Close() }

// Decrypt decrypts a small secret that Recovery.Encrypt encrypted for the same recovery code.
func (r *Reader) Decrypt(sealed []byte) ([]byte, error) {
	plain, err := age.Decrypt(bytes.NewReader(sealed), r.identity)
	if err != nil {
		return nil, ErrWrongCode
	}
	return io.ReadAll(io.LimitReader(plain, 1<<20))
}

const maxSecrets = 1 << 20

func readSecrets(r io.Reader) (Secrets, error) {
	var s Secrets
	var size [4]byte
	_, err := io.ReadFull(r, size[:])
	n := binary.BigEndian.Uint32(size[:])
	if err == nil && n > maxSecrets {
		return s, ErrCorrupt.WithHint("the secrets section is too large (%d bytes)", n)
	}
	var data []byte
	if err == nil {
		data = make([]byte, n)
		_, err = io.ReadFull(r, data)
	}
	if err == nil {
		err = json.Unmarshal(data, &s)
		clear(data)
	}
	var f *fault.Error
	if err != nil && !errors.As(err, &f) {
		err = ErrCorrupt.WithHint("the secrets section is truncated or malformed")
	}
	return s, err
}

// source records errors from the underlying file or connection, so that they are not mistaken for
// corruption.
type source struct {
	r    io.Reader
	err  error
	head []byte // the first bytes
}

// Read implements io.Reader.
func (s *source) Read(p []byte) (int, error) {
	n, err := s.r.Read(p)
	if err != nil && err != io.EOF {
		s.err = err
	}
	if missing := headBytes - len(s.head); missing > 0 {
		s.head = append(s.head, p[:min(n, missing)]...)
	}
	return n, err
}

// opener is an age identity that unwraps the file key with the caller's Keys.
type opener struct {
	keys     Keys
	header   header
	head     []byte // raw header as stored in the file
	identity age.Identity
	signer   ed25519.PublicKey // signing key authenticated by the recovery code
	err      error
}

// Unwrap implements age.Identity.
func (o *opener) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	key, err := o.unwrap(stanzas)
	if err != nil {
		o.err = err
	}
	return key, err
}

func (o *opener) unwrap(stanzas []*age.Stanza) ([]byte, error) {
	var err error
	if o.header, o.head, err = findHeader(stanzas); err != nil {
		return nil, err
	}
	if o.keys.Code != nil {
		key, err := o.byCode(stanzas)
		if !errors.Is(err, ErrWrongCode) || len(o.keys.Identities) == 0 {
			return key, err
		}
	}
	for _, id := range o.keys.Identities {
		key, err := id.Unwrap(stanzas)
		if err == nil {
			o.identity = id
			return key, nil
		}
		if !errors.Is(err, age.ErrIncorrectIdentity) {
			return nil, ErrCorrupt.WithHint("invalid header: %v", err)
		}
	}
	if len(o.keys.Identities) > 0 {
		return nil, errWrongIdentity
	}
	return nil, errNoKey
}

func (o *opener) byCode(stanzas []*age.Stanza) ([]byte, error) {
	if o.header.Recovery == nil {
		return nil, ErrWrongCode.WithHint("the backup is encrypted for offline recipients only; pass a recipient's identity with --identity FILE")
	}
	v, err := o.header.Recovery.openAny(append([]seal.Secret{*o.keys.Code}, o.keys.MoreCodes...))
	if err != nil {
		return nil, err
	}
	id, err := age.ParseHybridIdentity(v.Identity)
	if err != nil {
		return nil, ErrCorrupt.WithHint("the key in the header is malformed")
	}
	key, err := id.Unwrap(stanzas)
	if err != nil {
		return nil, ErrCorrupt.WithHint("invalid header: %v", err)
	}
	o.identity, o.signer = id, v.Signer
	return key, nil
}

// checkSigner returns an error unless the signing key in the header is trusted.
func (o *opener) checkSigner() error {
	named := o.header.Info.Signer
	want := o.signer
	if want == nil {
		want = o.keys.Signer
	}
	switch {
	case want.Equal(named):
		return nil
	case o.keys.Successors && o.header.Info.Succession.last(want).Equal(named):
		return nil
	case want != nil:
		return errForeign.WithHint("the file is signed by %s, but the expected signer is %s", SignerText(named), SignerText(want))
	case o.keys.AnySigner:
		return nil
	}
	return errForeign.WithHint("anyone who knows a recipient's public key can create a file for that recipient, so the signer must be verified. The file claims to be signed by %s; "+
		"if `holdfast backup recovery show` printed this key, pass it with --signed-by. To accept any signer, pass --any-signer", SignerText(named))
}

// SignerText formats a signer's public key for display.
func SignerText(key ed25519.PublicKey) string { return base64.RawURLEncoding.EncodeToString(key) }

// ParseSigner parses a public key formatted by SignerText.
func ParseSigner(text string) (ed25519.PublicKey, error) {
	key, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(key) != ed25519.PublicKeySize {
		return nil, fault.New(fault.Invalid, "invalid backup signer").WithHint("pass the 43-character public key that `holdfast backup recovery show` prints")
	}
	return key, nil
}

// signedReader returns the data that precedes the trailing signature. It returns io.EOF only if the
// signature is valid.
type signedReader struct {
	src      *bufio.Reader
	raw      *source
	digest   hash.Hash
	signer   ed25519.PublicKey
	verified bool
	err      error
}

// Read implements io.Reader.
func (s *signedReader) Read(p []byte) (int, error) {
	if s.err != nil || len(p) == 0 {
		return 0, s.err
	}
	buf, err := s.src.Peek(min(len(p), s.src.Size()-ed25519.SignatureSize) + ed25519.SignatureSize)
	if n := len(buf) - ed25519.SignatureSize; n > 0 {
		copy(p, buf[:n])
		s.digest.Write(buf[:n])
		_, err := s.src.Discard(n)
		return n, err
	}
	s.err = s.end(buf, err)
	return 0, s.err
}

func (s *signedReader) end(signature []byte, err error) error {
	switch {
	case s.raw.err != nil:
		return s.raw.err
	case err != io.EOF || len(signature) != ed25519.SignatureSize:
		return ErrCorrupt.WithHint("the file was modified or truncated: %v", err)
	case ed25519.VerifyWithOptions(s.signer, s.digest.Sum(nil), signature, signOptions()) != nil:
		return errForeign.WithHint("the signature is invalid")
	}
	s.verified = true
	return io.EOF
}
