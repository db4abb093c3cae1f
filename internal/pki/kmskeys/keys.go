package kmskeys

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Options configures Keys. All fields except Secrets and DependsOn are required.
type Options struct {
	Core    *core.Core
	Secrets caspace.Secrets  // nil if there is no cluster secret, in which case all calls fail
	System  policy.Principal // the cluster's own principal, used to read and write rows
	Cluster uint64
	Now     func() time.Time
	Rand    io.Reader
	Log     *slog.Logger
	// DependsOn returns the clusters whose KMS keys protect this member's data directory.
	DependsOn func() []uint64
	// Certify issues a certificate with the kms role.
	Certify func(ctx context.Context, who policy.Principal, r pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error)
}

// Keys encrypts and decrypts data on behalf of clients, which never see the key. `holdfast kms`
// uses it to implement Kubernetes KMS v2.
//
// A key encryption key (KEK) never leaves the members and is replicated in encrypted form. Keys are
// never removed and their IDs are never reused, so every ciphertext can be decrypted for as long as
// the cluster exists, unless an admin has disabled its key. The current key changes only through
// the Raft log. A client with the kms role may only use the keys and renew its own certificate.
// docs/formats/kms.md describes the rows and the ciphertext.
//
// Keys is safe for concurrent use.
type Keys struct {
	o        Options
	space    caspace.Space
	refusals refusals
}

// New returns the key service of one member.
func New(o Options) *Keys {
	return &Keys{o: o, space: caspace.Space{Core: o.Core, System: o.System}, refusals: refusals{byKey: map[string]Refusal{}}}
}

// Errors returned by Keys.
var (
	errNoKeys     = fault.New(fault.Unsupported, "this cluster does not provide a key management service").WithHint("start the cluster with `holdfast server`; with `holdfast etcd`, members do not authenticate each other")
	errUnknownKey = fault.New(fault.NotFound, "the key ID does not belong to this cluster")
	errNotAllowed = fault.New(fault.Denied, "permission denied")
	errRevoked    = fault.New(fault.Denied, "certificate is revoked")
)

// KeyPurpose is the purpose with which Secrets encrypts the key rows. A rotation of the cluster
// secret uses it to re-encrypt them.
const KeyPurpose = "kms key"

const rotateTries = 5

// Action names in the audit log.
const (
	actionStatus  = "kms status"
	actionEncrypt = "kms encrypt"
	actionDecrypt = "kms decrypt"
	actionRotate  = "kms key rotate"
	actionList    = "kms key list"
	actionDisable = "kms key disable"
	actionEnable  = "kms key enable"
	actionEnrol   = "kms certificate issue"
)

// currentKey is the row that identifies the current key.
type currentKey struct {
	ID      string    `json:"id"`
	Number  int       `json:"number"` // increases from 1, so IDs are never reused
	Created time.Time `json:"created"`
}

func keyRow(id string) []byte { return []byte(caspace.KMSKeyRows + id) }

// mayUse returns an error unless who is an admin or has the kms role. A revoked certificate is
// rejected.
func (s *Keys) mayUse(who policy.Principal, action string) error {
	err := error(nil)
	switch cert, ok := who.Certificate(); {
	case !s.o.Core.Allows(who, policy.KMSUse):
		err = errNotAllowed.WithHint("the key management service requires a certificate with the kms role; run `holdfast kms enroll`")
	case ok:
		if err := s.o.Core.CheckTrust(who); err != nil {
			return err
		}
		revoked, failure := s.o.Core.Revoked(cert)
		if failure != nil {
			return failure
		}
		if revoked {
			err = errRevoked
		}
	}
	if err != nil {
		s.o.Core.RecordRefusal(who, action, err)
		return err
	}
	if s.o.Secrets == nil {
		return errNoKeys
	}
	return nil
}

// mayManage returns an error unless who may manage the keys and the encryption configuration.
func (s *Keys) mayManage(who policy.Principal, action string) error {
	if err := s.o.Core.Require(who, policy.EncryptionManage, action); err != nil {
		return err
	}
	return s.mayUse(who, action)
}

// current returns the current key and its row, using a linearizable read. It creates the first key
// if there is none.
func (s *Keys) current(ctx context.Context) (currentKey, *mvcc.KV, error) {
	for {
		kv, err := s.space.Get(ctx, []byte(caspace.CurrentKMSKeyRow), false)
		if err != nil {
			return currentKey{}, nil, err
		}
		if kv == nil {
			if _, err := s.replace(ctx, currentKey{}, nil); err != nil {
				return currentKey{}, nil, err
			}
			continue // read the new key, which another member may have created first
		}
		var c currentKey
		err = caspace.Decode(kv, &c)
		return c, kv, err
	}
}

// replace creates a new current key, provided that row has not changed since it was read. If row
// has changed, done is false.
func (s *Keys) replace(ctx context.Context, previous currentKey, row *mvcc.KV) (done bool, err error) {
	var random [keySize + 8]byte
	if _, err := io.ReadFull(s.o.Rand, random[:]); err != nil {
		return false, err
	}
	next := currentKey{Number: previous.Number + 1, Created: s.o.Now().UTC().Truncate(time.Second)}
	next.ID = fmt.Sprintf("holdfast-%016x-%d-%s", s.o.Cluster, next.Number, hex.EncodeToString(random[keySize:]))
	sealed, err := s.o.Secrets.Seal(KeyPurpose, string(keyRow(next.ID)), random[:keySize])
	clear(random[:keySize])
	if err != nil {
		return false, err
	}
	value, err := json.Marshal(next)
	if err != nil {
		return false, err
	}
	same := caspace.Unchanged([]byte(caspace.CurrentKMSKeyRow), caspace.Revision(row))
	ops := []state.Op{
		{Put: caspace.Put(keyRow(next.ID), sealed)},
		{Put: caspace.Put([]byte(caspace.CurrentKMSKeyRow), value)},
	}
	if row != nil {
		switch supported, err := s.supportsDisabling(ctx); {
		case err != nil:
			return false, err
		case supported:
			ops = append(ops, state.Op{Put: caspace.Put([]byte(caspace.PreviousKMSKeyRows+previous.ID), row.Value)})
		}
	}
	return s.space.Txn(ctx, []state.Compare{same, caspace.Absent(keyRow(next.ID))}, ops...)
}

// key returns the key with the given ID. Keys are immutable, so it tries this member's local state
// first and falls back to a linearizable read only if the key is not found.
func (s *Keys) key(ctx context.Context, id string) ([]byte, error) {
	if id == "" || len(id) > ciphertextLimit || strings.ContainsAny(id, "/\x00") {
		return nil, errUnknownKey
	}
	for _, serializable := range []bool{true, false} {
		kv, err := s.space.Get(ctx, keyRow(id), serializable)
		if err != nil {
			return nil, err
		}
		if kv == nil {
			continue
		}
		kek, err := s.o.Secrets.Open(KeyPurpose, string(kv.Key), kv.Value)
		if err == nil && len(kek) != keySize {
			err = errors.New("invalid key length")
		}
		if err != nil {
			return nil, fmt.Errorf("cannot load key %s: %w", id, err)
		}
		return kek, nil
	}
	return nil, errUnknownKey
}

// Status describes the current key, using a linearizable read.
func (s *Keys) Status(ctx context.Context, who policy.Principal) (pkitypes.KeyStatus, error) {
	if err := s.mayUse(who, actionStatus); err != nil {
		return pkitypes.KeyStatus{}, err
	}
	c, _, err := s.current(ctx)
	if err != nil {
		return pkitypes.KeyStatus{}, err
	}
	if _, err := s.key(ctx, c.ID); err != nil { // fail if this member cannot decrypt the key
		return pkitypes.KeyStatus{}, err
	}
	return pkitypes.KeyStatus{KeyID: c.ID, Number: c.Number, Created: c.Created}, nil
}

// Encrypt encrypts plain with the current key.
func (s *Keys) Encrypt(ctx context.Context, who policy.Principal, plain []byte) (pkitypes.Sealed, error) {
	if err := s.mayUse(who, actionEncrypt); err != nil {
		return pkitypes.Sealed{}, err
	}
	c, _, err := s.current(ctx)
	if err != nil {
		return pkitypes.Sealed{}, err
	}
	kek, err := s.key(ctx, c.ID)
	if err != nil {
		return pkitypes.Sealed{}, err
	}
	ciphertext, err := sealCiphertext(s.o.Rand, kek, c.ID, plain)
	if err != nil {
		return pkitypes.Sealed{}, err
	}
	s.o.Core.RecordUse(who, actionEncrypt, c.ID)
	sealed := pkitypes.Sealed{KeyID: c.ID, Ciphertext: ciphertext}
	if s.o.DependsOn != nil {
		for _, cluster := range s.o.DependsOn() {
			sealed.DependsOn = append(sealed.DependsOn, fmt.Sprintf("%016x", cluster))
		}
	}
	return sealed, nil
}

// Decrypt decrypts a ciphertext that Encrypt produced with a key that is not disabled.
func (s *Keys) Decrypt(ctx context.Context, who policy.Principal, sealed pkitypes.Sealed) ([]byte, error) {
	if err := s.mayUse(who, actionDecrypt); err != nil {
		return nil, err
	}
	kek, err := s.key(ctx, sealed.KeyID)
	if err != nil {
		return nil, err
	}
	if err := s.checkEnabled(ctx, who, sealed.KeyID); err != nil {
		return nil, err
	}
	plain, err := openCiphertext(kek, sealed.KeyID, sealed.Ciphertext)
	if err != nil {
		s.o.Log.Warn("a KMS ciphertext failed authentication", "by", who.String(), "key", sealed.KeyID)
		return nil, err
	}
	s.o.Core.RecordUse(who, actionDecrypt, sealed.KeyID)
	return plain, nil
}

// Rotate creates a new current key. Previous keys remain available to Decrypt until they are
// disabled.
func (s *Keys) Rotate(ctx context.Context, who policy.Principal) (pkitypes.KeyStatus, error) {
	if err := s.mayManage(who, actionRotate); err != nil {
		return pkitypes.KeyStatus{}, err
	}
	if err := s.o.Core.RecordControl(who, actionRotate, ""); err != nil {
		return pkitypes.KeyStatus{}, err
	}
	for range rotateTries {
		c, row, err := s.current(ctx)
		if err != nil {
			return pkitypes.KeyStatus{}, err
		}
		done, err := s.replace(ctx, c, row)
		if err != nil {
			return pkitypes.KeyStatus{}, err
		}
		if done {
			return s.Status(ctx, who)
		}
	}
	return pkitypes.KeyStatus{}, fault.New(fault.Conflict, "the key was rotated concurrently by another request")
}

// Enrol issues a certificate with the kms role. An admin may request any name. The holder of a kms
// certificate may renew that certificate for the same name.
func (s *Keys) Enrol(ctx context.Context, who policy.Principal, r pkitypes.EnrolRequest) (pkitypes.EnrolResponse, error) {
	if err := s.mayUse(who, actionEnrol); err != nil {
		return pkitypes.EnrolResponse{}, err
	}
	if !s.o.Core.Allows(who, policy.ClusterCA) {
		if r.Name != "" && r.Name != who.Name() {
			err := errNotAllowed.WithHint("a certificate with the kms role can be renewed only for its own name")
			s.o.Core.RecordRefusal(who, actionEnrol, err)
			return pkitypes.EnrolResponse{}, err
		}
		r.Name = who.Name()
	}
	if r.Name == "" || len(r.Name) > 64 {
		return pkitypes.EnrolResponse{}, fault.New(fault.Invalid, "malformed request").WithHint("specify a name of 1 to 64 bytes")
	}
	return s.o.Certify(ctx, who, r)
}
