package backup

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Recovery is the cluster's stored record of its recovery code. It does not contain the code
// itself.
type Recovery struct {
	backupfile.Recovery
	Created time.Time `json:"created"`
	By      string    `json:"by"`
}

// recoveryCodeID returns the ID of the cluster's recovery code, or "" if there is none.
func (s *Service) recoveryCodeID(ctx context.Context) (string, error) {
	var have Recovery
	_, err := s.readJSON(ctx, caspace.RecoveryRow, true, &have)
	return have.Code, err
}

// pendingCode records a recovery code that an admin may or may not have stored. The code is active only
// if it replaces itself. The activation of another code makes the record obsolete.
type pendingCode struct {
	ID       string `json:"id"`
	Replaces string `json:"replaces"` // the ID of the code that was active
}

var codeID = regexp.MustCompile(`^[\w:-]{1,64}$`)

// SetPendingCode records the ID of a code whose delivery the client could not observe.
func (s *Service) SetPendingCode(ctx context.Context, who policy.Principal, id string) error {
	rows, err := CodeChange{Service: s, Rotate: true}.begin(ctx, who, "backup recovery code print")
	if err != nil {
		return err
	}
	if !codeID.MatchString(id) {
		return fault.New(fault.Invalid, "id is not the ID of a recovery code")
	}
	value, err := json.Marshal(pendingCode{ID: id, Replaces: cmp.Or(rows.inForce...)})
	if err != nil {
		return err
	}
	return s.space.Write(ctx, []byte(caspace.PendingCodeRow), value)
}

// confirmActive deletes the pendingCode of the active code, which a client has presented.
func (s *Service) confirmActive(ctx context.Context, id string) error {
	var pending pendingCode
	row := []byte(caspace.PendingCodeRow)
	revision, err := s.space.Load(ctx, row, true, &pending)
	if err == nil && pending == (pendingCode{ID: id, Replaces: id}) {
		_, err = s.space.Txn(ctx, []state.Compare{caspace.Unchanged(row, revision)}, caspace.Delete(row))
	}
	return err
}

// CodeChange replaces the recovery code of the cluster's backups in steps, so that the client can
// store the new code before it takes effect. Earlier backups still need the previous code.
type CodeChange struct {
	Service *Service
	Rotate  bool // also rotate the key that signs backups

	Unconfirmed bool // record the code as pending in the transaction that activates it
}

// codeRows are the rows on which a CodeChange depends.
type codeRows struct {
	recovery, withdrawn *mvcc.KV
	inForce             []string // the ID of the recovery code, if there is one
}

// ticket returns a value that changes whenever the recovery code is replaced or a CodeChange is
// withdrawn.
func (r codeRows) ticket() string {
	return fmt.Sprintf("%d/%d", caspace.Revision(r.recovery), caspace.Revision(r.withdrawn))
}

// codeRows reads the rows linearizably.
func (s *Service) codeRows(ctx context.Context) (r codeRows, err error) {
	if r.withdrawn, err = s.space.Get(ctx, []byte(caspace.WithdrawnCodeRow), false); err != nil {
		return r, err
	}
	if r.recovery, err = s.space.Get(ctx, []byte(caspace.RecoveryRow), true); err != nil || r.recovery == nil {
		return r, err
	}
	var have Recovery
	err = caspace.Decode(r.recovery, &have)
	r.inForce = []string{have.Code}
	return r, err
}

// begin checks that the caller is authorized and that the change is currently possible, and records
// the action in the audit log.
func (c CodeChange) begin(ctx context.Context, who policy.Principal, action string) (codeRows, error) {
	if err := c.Service.allow(who, policy.BackupManage, action, ""); err != nil {
		return codeRows{}, err
	}
	if c.Rotate {
		if err := c.Service.checkLevel(ctx, rotationLevel); err != nil {
			return codeRows{}, err
		}
	}
	return c.Service.codeRows(ctx)
}

// action returns the name of the change in the audit log.
func (c CodeChange) action() string {
	if c.Rotate {
		return actionRotate
	}
	return actionRecovery
}

// Prepare checks that Commit can succeed, without changing anything. inForce contains the ID of the
// current code, if any.
func (c CodeChange) Prepare(ctx context.Context, who policy.Principal) (ticket string, inForce []string, err error) {
	rows, err := c.begin(ctx, who, "backup recovery code prepare")
	return rows.ticket(), rows.inForce, err
}

var errOtherCode = fault.New(fault.Conflict, "another recovery code was created concurrently").WithHint("try again, unless the other recovery code has already been saved")

// Commit activates code, unless another code was committed or a change was withdrawn since Prepare
// returned ticket. A client that received no response may retry the call on any member.
func (c CodeChange) Commit(ctx context.Context, who policy.Principal, ticket, code string) (inForce []string, err error) {
	rows, err := c.begin(ctx, who, c.action())
	if err != nil {
		return nil, err
	}
	key, err := seal.RecoveryKEK(seal.NewSecret([]byte(code)))
	switch {
	case err != nil:
		return nil, fault.New(fault.Invalid, err.Error())
	case slices.Contains(rows.inForce, key.ID()) && c.Unconfirmed: // a retry is no confirmation
		return rows.inForce, nil
	case slices.Contains(rows.inForce, key.ID()):
		return rows.inForce, c.Service.confirmActive(ctx, key.ID())
	case rows.ticket() != ticket:
		return nil, errOtherCode
	}
	if err := c.replace(ctx, who, rows, key); err != nil {
		return nil, err
	}
	rows, err = c.Service.codeRows(ctx)
	return rows.inForce, err
}

// Withdraw invalidates all tickets. After Withdraw returns, a concurrent Commit has either taken
// effect or will never take effect. The result of a successful Commit is visible through inForce.
func (c CodeChange) Withdraw(ctx context.Context, who policy.Principal, _ string) (inForce []string, err error) {
	if err := c.Service.allow(who, policy.BackupManage, "backup recovery code withdraw", ""); err != nil {
		return nil, err
	}
	if err := c.Service.space.Write(ctx, []byte(caspace.WithdrawnCodeRow), []byte("{}")); err != nil {
		return nil, err
	}
	rows, err := c.Service.codeRows(ctx)
	return rows.inForce, err
}

// CreateRecovery creates and activates a recovery code in a single step. It exists for older
// clients.
func (s *Service) CreateRecovery(ctx context.Context, who policy.Principal) (code string, err error) {
	return CodeChange{Service: s}.createAndCommit(ctx, who)
}

func (c CodeChange) createAndCommit(ctx context.Context, who policy.Principal) (code string, err error) {
	rows, err := c.begin(ctx, who, c.action())
	if err != nil {
		return "", err
	}
	secret, key, err := seal.NewRecoveryCode()
	if err != nil {
		return "", err
	}
	if err := c.replace(ctx, who, rows, key); err != nil {
		return "", err
	}
	return string(secret.Reveal()), nil
}

// replace writes the new keys in one transaction, provided that the rows have not changed since
// before was read.
func (c CodeChange) replace(ctx context.Context, who policy.Principal, before codeRows, code seal.KEK) error {
	s, rows := c.Service, map[string][]byte{}
	signer, err := s.signer(ctx, false)
	if err == nil && c.Rotate {
		signer, err = s.nextSigner(ctx, signer, rows)
	}
	if err != nil {
		return err
	}
	public, _ := signer.Public().(ed25519.PublicKey)
	recovery := Recovery{Created: s.o.Now().UTC().Truncate(time.Second), By: who.String()}
	if err := recovery.Generate(ctx, public, code); err != nil {
		return err
	}
	if rows[caspace.RecoveryRow], err = json.Marshal(recovery); err != nil {
		return err
	}
	if c.Unconfirmed && s.checkLevel(ctx, rotationLevel) == nil { // the confirmation needs this level
		if rows[caspace.PendingCodeRow], err = json.Marshal(pendingCode{ID: recovery.Code, Replaces: recovery.Code}); err != nil {
			return err
		}
	}
	conditions, err := s.keepOpenable(ctx, before.recovery, rows)
	if err != nil {
		return err
	}
	done, err := s.putIf(ctx, append(conditions, caspace.Unchanged([]byte(caspace.RecoveryRow), caspace.Revision(before.recovery)), caspace.Unchanged([]byte(caspace.WithdrawnCodeRow), caspace.Revision(before.withdrawn))), rows)
	if err != nil {
		return err
	}
	if !done {
		return errOtherCode
	}
	s.o.Log.Info("created a recovery code for the cluster's backups", "code", recovery.Code, "signer", backupfile.SignerText(public), "by", who.String())
	s.awaitRootKey(ctx, recovery.Code)
	return nil
}

// RootOpener returns a function that uses the recovery code to decrypt the key of the cluster's
// root CA. row is the value of caspace.RecoveryRow.
func RootOpener(row []byte, code seal.Secret) (func(sealed []byte) ([]byte, error), error) {
	var r Recovery
	if err := json.Unmarshal(row, &r); err != nil {
		return nil, fmt.Errorf("cannot decode row %s: %w", caspace.RecoveryRow, err)
	}
	return r.Opener(code)
}
