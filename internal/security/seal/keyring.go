package seal

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	keyringName = "KEYRING"
	keyringTemp = "KEYRING.tmp"
	lockName    = "LOCK"
)

// Keyring is the unlocked KEYRING of a data directory. A Keyring holds the root keys and their
// derived keys, and is safe for concurrent use. The caller must hold the directory's LOCK, so that
// no other process modifies the KEYRING concurrently.
type Keyring struct {
	fs   vfs.FS
	dir  string
	path string

	change sync.Mutex // held while the KEYRING is rewritten; taken before mu

	mu      sync.RWMutex
	file    *ringFile              // immutable; replaced as a whole
	ringKey Secret                 // wrapped by each slot; wraps the root keys
	gens    map[uint32]*generation // by number; entries are immutable
	writing map[string]int         // files that are open for writing, which Scrub skips

	scratch scratchPool
}

// generation holds the keys derived from one root key.
type generation struct {
	classes     [classEnd]Secret
	box         *Box
	fingerprint string
}

// Slot describes one of the KEKs that unlock the keyring.
type Slot struct {
	ID    uint32
	KEKID string // KEK.ID
}

// CreateKeyring initializes a store in dir by creating a KEYRING that any of keks can unlock. The
// directory must be empty except for LOCK, lost+found and files left by an interrupted
// CreateKeyring. Each KEK is tested before anything is written. The KEYRING is renamed into place
// only after it has been read back, and is then unlocked with each KEK as a check.
func CreateKeyring(fs vfs.FS, dir string, keks ...KEK) (*Keyring, error) {
	if len(keks) == 0 {
		return nil, errors.New("a keyring requires at least one key encryption key (KEK)")
	}
	if len(keks) > maxSlots {
		return nil, fmt.Errorf("a keyring can have at most %d slots", maxSlots)
	}
	k := newKeyring(fs, dir)
	for _, kek := range keks {
		if err := k.checkKEK(kek); err != nil {
			return nil, err
		}
	}
	if err := k.requireEmpty(); err != nil {
		return nil, err
	}
	f := &ringFile{sequence: 1, incarnation: 1, active: 1}
	_, _ = rand.Read(f.store[:])
	ringKey, root := make([]byte, keySize), make([]byte, keySize)
	_, _ = rand.Read(ringKey)
	_, _ = rand.Read(root)
	for i, kek := range keks {
		s, err := makeSlot(f, uint32(i), kek, ringKey)
		if err != nil {
			return nil, err
		}
		f.slots = append(f.slots, s)
	}
	g, err := makeGen(f, 1, stateActive, ringKey, root)
	if err != nil {
		return nil, err
	}
	f.gens = []ringGen{g}
	if err := MakeDir(k.fs, k.dir); err != nil {
		return nil, err
	}
	k.ringKey = NewSecret(ringKey)
	if err := k.store(f, keks...); err != nil {
		return nil, err
	}
	return k, nil
}

// OpenKeyring unlocks the KEYRING in dir with the first of keks that matches one of its slots.
// OpenKeyring never creates any files.
func OpenKeyring(fs vfs.FS, dir string, keks ...KEK) (*Keyring, error) {
	k := newKeyring(fs, dir)
	raw, err := readLimited(fs, k.path, maxKeyringSize)
	if errors.Is(err, os.ErrNotExist) {
		return nil, errorWithHint(ErrNoKeyring, "if this directory held data, restore its KEYRING from a copy; the data cannot be decrypted without it", "open %s", k.path)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	f, body, mac, err := parseRing(raw)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	for _, kek := range keks {
		if err := k.checkKeyLocation(kek); err != nil {
			return nil, err
		}
	}
	ringKey, err := unlock(f, keks)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	k.ringKey = NewSecret(ringKey)
	if err := k.install(f, body, mac); err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	return k, nil
}

func newKeyring(fs vfs.FS, dir string) *Keyring {
	return &Keyring{fs: fs, dir: dir, path: fs.PathJoin(dir, keyringName), writing: map[string]int{}}
}

// checkKEK tests whether a KEK can wrap and unwrap.
func (k *Keyring) checkKEK(kek KEK) error {
	if err := k.checkKeyLocation(kek); err != nil {
		return err
	}
	if !printable(kek.ID()) || len(kek.ID()) > maxKEKID {
		return fmt.Errorf("%s: the key ID is not printable or is longer than %d bytes", describe(kek), maxKEKID)
	}
	probe := make([]byte, keySize)
	_, _ = rand.Read(probe)
	aad := []byte("holdfast kek probe")
	wrapped, err := kek.Wrap(context.Background(), probe, aad)
	if err != nil {
		return fmt.Errorf("%s cannot wrap keys: %w", describe(kek), err)
	}
	back, err := kek.Unwrap(context.Background(), wrapped, aad)
	if err != nil {
		return fmt.Errorf("%s cannot unwrap a key that it wrapped: %w", describe(kek), err)
	}
	if !bytes.Equal(probe, back) || bytes.Contains(wrapped, probe) || len(wrapped) > maxWrapped {
		return fmt.Errorf("%s does not wrap keys correctly", describe(kek))
	}
	return nil
}

// checkKeyLocation rejects a key file inside the directory that it protects, unless KeepInside
// allows it.
func (k *Keyring) checkKeyLocation(kek KEK) error {
	f, ok := kek.(*fileKEK)
	if !ok || f.inside {
		return nil
	}
	dir, err := filepath.Abs(k.dir)
	if err != nil {
		return err
	}
	if resolved, err := filepath.EvalSymlinks(dir); err == nil {
		dir = resolved
	}
	key := f.path
	if resolved, err := filepath.EvalSymlinks(key); err == nil {
		key = resolved
	}
	if rel, err := filepath.Rel(dir, key); err == nil && rel != ".." && !strings.HasPrefix(rel, ".."+string(filepath.Separator)) {
		return fmt.Errorf("key file %s is inside the data directory %s, so any copy of the directory includes its key; move the file elsewhere", f.path, k.dir)
	}
	return nil
}

func (k *Keyring) requireEmpty() error {
	names, err := k.fs.List(k.dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		switch name {
		case lockName, keyringTemp, "lost+found":
		default:
			return fmt.Errorf("%s is not empty (it contains %s): a new store requires an empty directory, and existing data cannot be read without its KEYRING", k.dir, name)
		}
	}
	return nil
}

func slotAAD(f *ringFile, id uint32) []byte {
	aad := append([]byte("holdfast keyring slot\x00"), f.store[:]...)
	aad = binary.BigEndian.AppendUint16(aad, keyringVersion)
	return binary.BigEndian.AppendUint32(aad, id)
}

func makeSlot(f *ringFile, id uint32, kek KEK, ringKey []byte) (ringSlot, error) {
	wrapped, err := kek.Wrap(context.Background(), ringKey, slotAAD(f, id))
	if err != nil {
		return ringSlot{}, fmt.Errorf("%s cannot wrap keys: %w", describe(kek), err)
	}
	return ringSlot{id: id, kekID: kek.ID(), wrapped: wrapped}, nil
}

func genAAD(f *ringFile, number uint32) []byte {
	aad := append([]byte("holdfast keyring generation\x00"), f.store[:]...)
	aad = binary.BigEndian.AppendUint16(aad, keyringVersion)
	return binary.BigEndian.AppendUint32(aad, number)
}

func makeGen(f *ringFile, number uint32, state uint8, ringKey, root []byte) (ringGen, error) {
	key, err := expand(ringKey, "generation", keySize)
	if err != nil {
		return ringGen{}, err
	}
	aead, err := randomNonceGCM(key)
	if err != nil {
		return ringGen{}, err
	}
	return ringGen{number: number, state: state, wrapped: aead.Seal(nil, nil, root, genAAD(f, number))}, nil
}

func expand(prk []byte, label string, n int) ([]byte, error) {
	return hkdf.Expand(sha512.New, prk, "holdfast.dev/seal@v1\x00"+label, n)
}

// unlock tries each KEK first on the slots with its ID and then on the other slots, because the
// same key may now come from a different provider.
func unlock(f *ringFile, keks []KEK) ([]byte, error) {
	if len(keks) == 0 {
		return nil, errorWithHint(ErrWrongKEK, "provide the key that was used when the store was created"+recoveryHint(f), "no key was given; the keyring can be unlocked with %s", slotNames(f))
	}
	var tried []string
	var failed error
	hint := "provide one of the listed keys" + recoveryHint(f)
	for _, kek := range keks {
		for _, named := range []bool{true, false} {
			for _, s := range f.slots {
				if (s.kekID == kek.ID()) != named {
					continue
				}
				key, err := kek.Unwrap(context.Background(), s.wrapped, slotAAD(f, s.id))
				if err == nil && len(key) == keySize {
					return key, nil
				}
				if named {
					hint = "the key matches a slot but does not unlock the KEYRING: check the passphrase, or restore the KEYRING from a copy if it is corrupt"
				}
				if err != nil && !errors.Is(err, ErrWrongKEK) && failed == nil {
					failed = fmt.Errorf("slot %d (%s) with %s: %w", s.id, s.kekID, describe(kek), err)
				}
			}
		}
		tried = append(tried, describe(kek))
	}
	if failed != nil {
		return nil, failed
	}
	return nil, errorWithHint(ErrWrongKEK, hint, "tried %s; the keyring opens with %s", strings.Join(tried, ", "), slotNames(f))
}

// recoveryHint returns a hint suffix if the keyring has a slot for a recovery code.
func recoveryHint(f *ringFile) string {
	if !slices.ContainsFunc(f.slots, func(s ringSlot) bool { return strings.HasPrefix(s.kekID, recoveryKind+":") }) {
		return ""
	}
	return ", or the recovery code (recovery-file:PATH)"
}

func slotNames(f *ringFile) string {
	names := make([]string, len(f.slots))
	for i, s := range f.slots {
		names[i] = fmt.Sprintf("slot %d (%s)", s.id, s.kekID)
	}
	return strings.Join(names, ", ")
}

func (k *Keyring) mac(body []byte) ([]byte, error) {
	key, err := expand(k.ringKey.Reveal(), "ring-mac", keySize)
	if err != nil {
		return nil, err
	}
	m := hmac.New(sha256.New, key)
	m.Write(body)
	return m.Sum(nil), nil
}

// install verifies f's MAC, unwraps its root keys, and makes it the current keyring.
func (k *Keyring) install(f *ringFile, body, mac []byte) error {
	want, err := k.mac(body)
	if err != nil {
		return err
	}
	if !hmac.Equal(mac, want) {
		return fmt.Errorf("%w: the keyring's MAC does not match its key", ErrTampered)
	}
	genKey, err := expand(k.ringKey.Reveal(), "generation", keySize)
	if err != nil {
		return err
	}
	aead, err := randomNonceGCM(genKey)
	if err != nil {
		return err
	}
	gens := map[uint32]*generation{}
	for _, g := range f.gens {
		root, err := aead.Open(nil, nil, g.wrapped, genAAD(f, g.number))
		if err != nil {
			return fmt.Errorf("%w: cannot unwrap root key generation %d", ErrTampered, g.number)
		}
		if gens[g.number], err = deriveGeneration(root); err != nil {
			return err
		}
		clear(root)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.file, k.gens = f, gens
	return nil
}

func deriveGeneration(root []byte) (*generation, error) {
	g := &generation{}
	for c := class(1); c < classEnd; c++ {
		key, err := expand(root, "class:"+c.label(), keySize)
		if err != nil {
			return nil, err
		}
		g.classes[c] = NewSecret(key)
	}
	key, err := expand(root, "bytes", keySize)
	if err != nil {
		return nil, err
	}
	if g.box, err = NewBox(NewSecret(key)); err != nil {
		return nil, err
	}
	print, err := expand(root, "fingerprint", 8)
	if err != nil {
		return nil, err
	}
	g.fingerprint = hex.EncodeToString(print)
	return g, nil
}

// store writes f to disk as the KEYRING and makes it current. A temporary file is written, synced,
// read back and renamed, and the directory is synced. Finally, store verifies that the KEYRING can
// be unlocked with each of keks.
//
// On error, the previous keyring stays in use, and the disk holds either the previous keyring or f.
// Every KEK that unlocked the previous keyring also unlocks f, unless the KEK's slot was removed.
func (k *Keyring) store(f *ringFile, keks ...KEK) error {
	body := f.encode()
	mac, err := k.mac(body)
	if err != nil {
		return err
	}
	raw := append(body, mac...)
	if _, _, _, err := parseRing(raw); err != nil {
		return fmt.Errorf("refusing to write an invalid keyring: %w", err)
	}
	tmp := k.fs.PathJoin(k.dir, keyringTemp)
	if err := writeAndSync(k.fs, tmp, bytes.Clone(raw)); err != nil {
		return fmt.Errorf("write %s: %w", tmp, err)
	}
	if back, err := readLimited(k.fs, tmp, maxKeyringSize); err != nil || !bytes.Equal(back, raw) {
		return fmt.Errorf("write %s: the data read back differs from the data written: %w", tmp, errors.Join(err, ErrCorrupt))
	}
	if err := k.fs.Rename(tmp, k.path); err != nil {
		return err
	}
	if err := syncDir(k.fs, k.dir); err != nil {
		return err
	}
	back, err := readLimited(k.fs, k.path, maxKeyringSize)
	if err != nil {
		return err
	}
	f, body, mac, err = parseRing(back)
	if err != nil {
		return fmt.Errorf("%s was written but cannot be read back: %w", k.path, err)
	}
	for _, kek := range keks {
		key, err := unlock(f, []KEK{kek})
		if err != nil {
			return fmt.Errorf("%s was written but cannot be unlocked: %w", k.path, err)
		}
		if !hmac.Equal(key, k.ringKey.Reveal()) {
			return fmt.Errorf("%s was written but contains a different key: %w", k.path, ErrCorrupt)
		}
	}
	return k.install(f, body, mac)
}

func writeAndSync(fs vfs.FS, path string, data []byte) error {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// readLimited reads a file of at most limit bytes.
func readLimited(fs vfs.FS, path string, limit int64) ([]byte, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes: %w", path, limit, ErrCorrupt)
	}
	return b, nil
}

func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
