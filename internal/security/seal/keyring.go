package seal

import (
	"bytes"
	"context"
	"crypto/cipher"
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
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/layout"
)

const (
	keyringTemp = "KEYRING.tmp"
)

// Keyring is the unlocked KEYRING of a data directory. A Keyring holds the root keys and their
// derived keys, and is safe for concurrent use. The caller must hold the directory's LOCK, so that
// no other process modifies the KEYRING concurrently.
type Keyring struct {
	fs   vfs.FS
	dir  string
	path string

	openedBy uint32 // see OpenedBy

	change sync.Mutex // held while the KEYRING is rewritten; taken before mu

	// The fields below are written with both locks held, so either lock is enough to read them.
	mu      sync.RWMutex
	file    *ringFile              // immutable; replaced as a whole
	ringKey Secret                 // held by each slot; wraps the root keys
	notes   map[uint32]slotNote    // by slot ID
	gens    map[uint32]*generation // by number; entries are immutable
	// destroyed holds the generations that were removed from the KEYRING last. A reader may have
	// opened one of their files just before the file was replaced.
	destroyed map[uint32]*generation

	open  openFiles
	guard nameGuard

	scratch scratchPool
}

// generation holds the keys derived from one root key.
type generation struct {
	classes     [classEnd]Secret
	box         *Box
	fingerprint string
}

// CreateKeyring initializes a store in dir by creating a KEYRING that any of keks can unlock. The
// directory must be empty except for LOCK, lost+found and files left by an interrupted
// CreateKeyring. Each KEK is tested before anything is written. The KEYRING is renamed into place
// only after each KEK has unlocked it and it has been read back.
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
	ringKey, root := RandomKey(), RandomKey()
	proof := map[uint32]KEK{}
	for i, kek := range keks {
		s, err := makeSlot(f, uint32(i), kek, ringKey)
		if err != nil {
			return nil, err
		}
		f.slots = append(f.slots, s)
		if _, public := kek.(*recoveryKey); !public {
			proof[s.id] = kek
		}
	}
	if len(proof) == 0 {
		return nil, errors.New("a keyring requires a key encryption key (KEK) in addition to a recovery key")
	}
	g, err := makeGen(f, 1, stateActive, ringKey, root)
	if err != nil {
		return nil, err
	}
	f.gens = []ringGen{g}
	if err := MakeDir(k.fs, k.dir); err != nil {
		return nil, err
	}
	if err := k.store(f, NewSecret(ringKey), proof); err != nil {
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
	ringKey, slot, err := unlock(context.Background(), f, keks)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	if err = checkMAC(ringKey, body, mac); err == nil {
		err = k.install(f, NewSecret(ringKey))
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", k.path, err)
	}
	k.openedBy = f.slots[slot].id
	return k, nil
}

func newKeyring(fs vfs.FS, dir string) *Keyring {
	return &Keyring{fs: fs, dir: dir, path: fs.PathJoin(dir, layout.Keyring), open: newOpenFiles()}
}

// checkKEK tests whether a KEK can wrap and unwrap.
func (k *Keyring) checkKEK(kek KEK) error {
	if err := k.checkKeyLocation(kek); err != nil {
		return err
	}
	if !printable(kek.ID()) || len(kek.ID()) > maxKEKID {
		return fmt.Errorf("%s: the key ID is not printable or is longer than %d bytes", describe(kek), maxKEKID)
	}
	if _, public := kek.(*recoveryKey); public {
		return nil
	}
	probe := RandomKey()
	aad := []byte("holdfast kek probe")
	wrapped, err := kek.Wrap(context.Background(), probe, aad)
	if err != nil {
		return fmt.Errorf("%s cannot wrap keys: %w", subject(kek), err)
	}
	back, err := kek.Unwrap(context.Background(), wrapped, aad)
	if err != nil {
		return fmt.Errorf("%s cannot unwrap a key that it wrapped: %w", subject(kek), err)
	}
	if !bytes.Equal(probe, back) || bytes.Contains(wrapped, probe) || len(wrapped) > MaxProviderWrapped {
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
		case layout.Lock, keyringTemp, layout.LostFound:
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

// makeSlot returns a slot of a new keyring. A local key gets a direct slot, which every release can
// open, so that a new member can still be downgraded.
func makeSlot(f *ringFile, id uint32, kek KEK, ringKey []byte) (ringSlot, error) {
	switch kek.(type) {
	case Provider, *recoveryKEK, *recoveryKey:
		return makeEnvelope(f, id, kek, slotNote{}, ringKey)
	}
	wrapped, err := kek.Wrap(context.Background(), ringKey, slotAAD(f, id))
	if err != nil {
		return ringSlot{}, fmt.Errorf("%s cannot wrap keys: %w", subject(kek), err)
	}
	return ringSlot{id: id, kekID: kek.ID(), wrapped: wrapped}, nil
}

func genAAD(f *ringFile, number uint32) []byte {
	aad := append([]byte("holdfast keyring generation\x00"), f.store[:]...)
	aad = binary.BigEndian.AppendUint16(aad, keyringVersion)
	return binary.BigEndian.AppendUint32(aad, number)
}

// ringCipher returns the cipher that the ring key provides for one purpose.
func ringCipher(ringKey []byte, label string) (cipher.AEAD, error) {
	key, err := expand(ringKey, label, keySize)
	if err != nil {
		return nil, err
	}
	return randomNonceGCM(key)
}

func makeGen(f *ringFile, number uint32, state uint8, ringKey, root []byte) (ringGen, error) {
	aead, err := ringCipher(ringKey, "generation")
	if err != nil {
		return ringGen{}, err
	}
	return ringGen{number: number, state: state, wrapped: aead.Seal(nil, nil, root, genAAD(f, number))}, nil
}

// openGen returns the root key of g.
func openGen(f *ringFile, g ringGen, ringKey []byte) ([]byte, error) {
	aead, err := ringCipher(ringKey, "generation")
	if err != nil {
		return nil, err
	}
	root, err := aead.Open(nil, nil, g.wrapped, genAAD(f, g.number))
	if err != nil {
		return nil, fmt.Errorf("%w: cannot unwrap root key generation %d", ErrTampered, g.number)
	}
	return root, nil
}

func expand(prk []byte, label string, n int) ([]byte, error) {
	return hkdf.Expand(sha512.New, prk, "holdfast.dev/seal@v1\x00"+label, n)
}

func ringMAC(ringKey, body []byte) ([]byte, error) {
	key, err := expand(ringKey, "ring-mac", keySize)
	if err != nil {
		return nil, err
	}
	m := hmac.New(sha256.New, key)
	m.Write(body)
	return m.Sum(nil), nil
}

func checkMAC(ringKey, body, mac []byte) error {
	want, err := ringMAC(ringKey, body)
	if err == nil && !hmac.Equal(mac, want) {
		err = fmt.Errorf("%w: the keyring's MAC does not match its key", ErrTampered)
	}
	return err
}

// install unwraps the root keys of the authenticated keyring f, and makes f the current keyring.
func (k *Keyring) install(f *ringFile, ringKey Secret) (err error) {
	gens, notes := map[uint32]*generation{}, map[uint32]slotNote{}
	for _, g := range f.gens {
		root, err := openGen(f, g, ringKey.Reveal())
		if err != nil {
			return err
		}
		if gens[g.number], err = deriveGeneration(root); err != nil {
			return err
		}
		clear(root)
	}
	for _, s := range f.slots {
		if !s.isEnvelope() {
			continue
		}
		if notes[s.id], err = openNote(f, s, ringKey.Reveal()); err != nil {
			return err
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(gens) < len(k.gens) {
		k.destroyed = k.gens
	}
	k.file, k.ringKey, k.gens, k.notes = f, ringKey, gens, notes
	return nil
}

// readBack reads the KEYRING from disk, and checks that it is the keyring in use.
func (k *Keyring) readBack() (*ringFile, error) {
	k.change.Lock()
	defer k.change.Unlock()
	raw, err := readLimited(k.fs, k.path, maxKeyringSize)
	if err != nil {
		return nil, err
	}
	f, body, mac, err := parseRing(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k.path, err)
	}
	if f.store == k.file.store && f.sequence < k.file.sequence {
		return nil, corruptAt(ErrRolledBack, k.path, 12, "the keyring on disk has sequence %d, but sequence %d is in use", f.sequence, k.file.sequence)
	}
	if err := checkMAC(k.ringKey.Reveal(), body, mac); err != nil {
		return nil, fmt.Errorf("%s: %w", k.path, err)
	}
	return f, nil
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

// store writes f, whose ring key is ringKey, to disk as the KEYRING and makes it current. Each KEK
// in proof must open the slot with its ID before anything is written. A temporary file is then
// written, synced, read back and renamed, and the directory is synced.
//
// On error, the previous keyring stays in use, and the disk holds either the previous keyring or f.
// Every KEK that unlocked the previous keyring also unlocks f, unless the KEK's slot was removed.
func (k *Keyring) store(f *ringFile, ringKey Secret, proof map[uint32]KEK) error {
	body := f.encode()
	mac, err := ringMAC(ringKey.Reveal(), body)
	if err != nil {
		return err
	}
	raw := append(body, mac...)
	if f, _, _, err = parseRing(raw); err != nil {
		return fmt.Errorf("refusing to write an invalid keyring: %w", err)
	}
	for _, s := range f.slots {
		kek := proof[s.id]
		if kek == nil {
			continue
		}
		key, err := openSlot(context.Background(), f, s, kek)
		if err == nil && !hmac.Equal(key, ringKey.Reveal()) {
			err = ErrCorrupt
		}
		if err != nil {
			return fmt.Errorf("refusing to write a keyring that %s cannot unlock: %w", describe(kek), err)
		}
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
	if err := SyncDir(k.fs, k.dir); err != nil {
		return err
	}
	return k.install(f, ringKey)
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

// SyncDir flushes the entries of a directory to disk.
func SyncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
