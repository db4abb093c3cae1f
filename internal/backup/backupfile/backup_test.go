package backupfile

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// cluster is who writes backups in a test.
type cluster struct {
	signer   ed25519.PrivateKey
	recovery Recovery
	code     seal.Secret
}

func newCluster(t *testing.T) cluster {
	t.Helper()
	public, signer, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	r, code, err := NewRecovery(context.Background(), public)
	if err != nil {
		t.Fatal(err)
	}
	return cluster{signer, r, code}
}

func (c cluster) options() Options {
	return Options{
		Info:     Info{Kind: KindState, Cluster: 7, Mode: "server", Index: 12, Term: 2, Revision: 9, Time: time.Unix(1000, 0).UTC()},
		Secrets:  Secrets{Cluster: []byte("the cluster secret")},
		Recovery: &c.recovery, Signer: c.signer,
	}
}

func write(t *testing.T, o Options, body []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := NewWriter(&out, o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(body); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func read(file []byte, k Keys) (*Reader, []byte, error) {
	r, err := Open(bytes.NewReader(file), k)
	if err != nil {
		return nil, nil, err
	}
	defer r.Close()
	body, err := io.ReadAll(r)
	return r, body, err
}

// long is more than the buffers and chunks on the way hold, and does not compress to nothing.
func long() []byte {
	var b bytes.Buffer
	for i := range 60_000 {
		b.WriteString(strings.Repeat("x", i%7))
		b.WriteByte(byte(i * i >> 3))
	}
	return b.Bytes()
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	for _, body := range [][]byte{nil, []byte("short"), long()} {
		file := write(t, c.options(), body)
		r, got, err := read(file, Keys{Code: &c.code})
		if err != nil || !bytes.Equal(got, body) {
			t.Fatalf("read %d bytes of %d: %v", len(got), len(body), err)
		}
		if string(r.Secrets.Cluster) != "the cluster secret" || r.Info.Index != 12 || !r.Info.Signer.Equal(c.signer.Public()) {
			t.Errorf("read %+v", r.Info)
		}
		info, err := ReadInfo(bytes.NewReader(file))
		if err != nil || info.Cluster != 7 || info.Revision != 9 {
			t.Errorf("without a key: %+v, %v", info, err)
		}
	}
}

func TestNothingIsReadable(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	file := write(t, c.options(), []byte("a canary in the body"))
	for _, secret := range []string{"canary", "the cluster secret", "AGE-SECRET-KEY", string(c.code.Reveal())} {
		if bytes.Contains(file, []byte(secret)) {
			t.Errorf("%q stands in the file", secret)
		}
	}
}

func TestReadErrorIsNotCorruption(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	file := write(t, c.options(), long())
	for n := 0; n < len(file); n += len(file) / 20 {
		r, err := Open(io.MultiReader(bytes.NewReader(file[:n]), iotest.ErrReader(io.ErrClosedPipe)), Keys{Code: &c.code})
		if err == nil {
			err = r.Finish()
			r.Close()
		}
		if !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("after %d of %d bytes: got %v, want the read error", n, len(file), err)
		}
	}
}

func TestEveryChangeIsNoticed(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	c := newCluster(t)
	file := write(t, c.options(), []byte("a body"))
	for i := range file {
		bent := slices.Clone(file)
		bent[i] ^= 1
		if _, _, err := read(bent, Keys{Code: &c.code}); err == nil {
			t.Fatalf("a flipped bit at byte %d of %d passes", i, len(file))
		}
	}
	for n := range file {
		if _, _, err := read(file[:n], Keys{Code: &c.code}); err == nil {
			t.Fatalf("%d bytes of %d pass", n, len(file))
		}
	}
	if _, _, err := read(append(slices.Clone(file), 'x'), Keys{Code: &c.code}); err == nil {
		t.Error("a trailing byte passes")
	}
}

func TestWhoOpensIt(t *testing.T) {
	t.Parallel()
	c, other := newCluster(t), newCluster(t)
	//lint:ignore SA1019 admins still use such keys
	offline, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	o := c.options()
	o.Recipients = []age.Recipient{offline.Recipient()}
	file := write(t, o, []byte("a body"))
	alone := o
	alone.Recovery = nil
	lone := write(t, alone, []byte("a body"))
	public, _ := c.signer.Public().(ed25519.PublicKey)
	foreign, _ := other.signer.Public().(ed25519.PublicKey)
	ids := []age.Identity{offline}
	for name, x := range map[string]struct {
		file []byte
		keys Keys
		want error
	}{
		"the code":                       {file, Keys{Code: &c.code}, nil},
		"another code":                   {file, Keys{Code: &other.code}, ErrWrongCode},
		"a code, for recipients only":    {lone, Keys{Code: &c.code}, ErrWrongCode},
		"an identity and the signer":     {file, Keys{Identities: ids, Signer: public}, nil},
		"an identity, no signer":         {file, Keys{Identities: ids}, errForeign},
		"an identity, another signer":    {file, Keys{Identities: ids, Signer: foreign}, errForeign},
		"an identity, any signer":        {file, Keys{Identities: ids, AnySigner: true}, nil},
		"an identity, no code was there": {lone, Keys{Identities: ids, Signer: public}, nil},
	} {
		if _, _, err := read(x.file, x.keys); !errors.Is(err, x.want) {
			t.Errorf("%s: %v, want %v", name, err, x.want)
		}
	}
	if _, err := NewWriter(io.Discard, Options{Signer: c.signer}); !errors.Is(err, ErrNoRecovery) {
		t.Errorf("a backup that nobody can open: %v", err)
	}
}

// TestForged has somebody who knows what is public, and the header of a real file, make one of his own.
func TestForged(t *testing.T) {
	t.Parallel()
	c, forger := newCluster(t), newCluster(t)
	o := c.options()
	o.Signer = forger.signer
	if _, _, err := read(write(t, o, []byte("a lie")), Keys{Code: &c.code}); !errors.Is(err, errForeign) {
		t.Errorf("signed by somebody else: %v", err)
	}
}

func TestRootKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	sealed, err := c.recovery.Encrypt([]byte("the key of the root"))
	if err != nil {
		t.Fatal(err)
	}
	r, err := Open(bytes.NewReader(write(t, c.options(), nil)), Keys{Code: &c.code})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if got, err := r.Decrypt(sealed); err != nil || string(got) != "the key of the root" {
		t.Errorf("%q, %v", got, err)
	}
}

func TestNoBackup(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	var plain bytes.Buffer
	r, err := Recipient(c.recovery.Recipient)
	if err != nil {
		t.Fatal(err)
	}
	w, err := age.Encrypt(&plain, r)
	if err != nil {
		t.Fatal(err)
	}
	w.Close()
	for name, x := range map[string]struct {
		file string
		want error
	}{
		"nothing":             {"", ErrCorrupt},
		"a text":              {"hello, world\n", ErrNoBackup},
		"a file of age's own": {plain.String(), ErrNoBackup},
	} {
		if _, err := Open(strings.NewReader(x.file), Keys{Code: &c.code}); !errors.Is(err, x.want) {
			t.Errorf("%s: %v, want %v", name, err, x.want)
		}
		if _, err := ReadInfo(strings.NewReader(x.file)); !errors.Is(err, x.want) {
			t.Errorf("%s, without a key: %v, want %v", name, err, x.want)
		}
	}
}

func TestEntries(t *testing.T) {
	t.Parallel()
	want := []Entry{{Index: 5, Term: 1}, {Index: 6, Term: 1, Data: []byte("batch")}, {Index: 7, Term: 2, Conf: []byte("change")}}
	var body []byte
	for _, e := range want {
		body = AppendEntry(body, e)
	}
	in := NewEntries(bytes.NewReader(body), 4)
	for _, w := range want {
		got, err := in.Next()
		if err != nil || got.Index != w.Index || got.Term != w.Term || !bytes.Equal(got.Data, w.Data) || !bytes.Equal(got.Conf, w.Conf) {
			t.Fatalf("%+v, %v; want %+v", got, err, w)
		}
	}
	if _, err := in.Next(); err != io.EOF { // io.EOF itself is promised
		t.Errorf("at the end: %v", err)
	}
	if _, err := NewEntries(bytes.NewReader(body), 5).Next(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a gap: %v", err)
	}
	for n := 1; n < 4; n++ {
		if _, err := NewEntries(bytes.NewReader(body[:n]), 4).Next(); !errors.Is(err, ErrCorrupt) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
}

// TestTooManyEntries: a small file that unpacks to very many entries is refused before they fill the memory.
func TestTooManyEntries(t *testing.T) {
	t.Parallel()
	var body []byte
	for i := range uint64(3) {
		body = AppendEntry(body, Entry{Index: i + 1, Term: 1, Data: make([]byte, 100)})
	}
	in := NewEntries(bytes.NewReader(body), 0)
	in.size = maxEntries - 2*(100+entryOverhead)
	for i := range 3 {
		if _, err := in.Next(); errors.Is(err, ErrCorrupt) != (i == 2) {
			t.Errorf("entry %d: %v", i, err)
		}
	}
}
