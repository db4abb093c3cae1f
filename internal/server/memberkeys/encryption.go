package memberkeys

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Encryption is the encryption configuration that this member was started with.
type Encryption struct {
	log      *slog.Logger
	file     string // source file, if any
	row      []byte // JSON state.EncryptionRow that this member declares, or nil
	prefix   string
	set      *k8sencrypt.Set // parsed from row
	Warnings []string
}

// OpenEncryption reads the encryption configuration. OpenEncryption runs before anything else is
// opened, so that an invalid file fails the start before a cluster is created.
func OpenEncryption(c config.Seal, log *slog.Logger) (*Encryption, error) {
	e := &Encryption{log: log, file: c.EncryptionConfig}
	name := c.EncryptionConfig
	if name == "" {
		return e, nil
	}
	data, err := member.ReadFile(name)
	if err != nil {
		return nil, fmt.Errorf("--encryption-provider-config: %w", err)
	}
	parsed, err := k8sencrypt.Parse(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	e.prefix, e.set = c.EncryptionPrefix, k8sencrypt.NewSet(parsed, c.EncryptionPrefix)
	if e.row, err = json.Marshal(state.EncryptionRow{Prefix: e.prefix, Config: parsed.Canonical()}); err != nil {
		return nil, err
	}
	for _, w := range parsed.Warnings() {
		e.Warnings = append(e.Warnings, "encryption configuration: "+w)
	}
	if info, err := os.Stat(name); err == nil && info.Mode().Perm()&0o077 != 0 {
		e.Warnings = append(e.Warnings, fmt.Sprintf("encryption configuration: %s contains keys and is accessible to users other than its owner (mode %04o)", name, info.Mode().Perm()))
	}
	return e, nil
}

// LoadKept loads the configuration that this member stored after a restore or --force-new-cluster.
// If the member was started with a configuration file, the stored configuration is deleted instead.
func (e *Encryption) LoadKept(d *datadir.Dir) error {
	if e.row != nil {
		return d.Remove(layout.Encryption)
	}
	row, ok, err := d.Load(layout.Encryption)
	if err != nil || !ok {
		return err
	}
	return e.use(row)
}

func (e *Encryption) use(row []byte) error {
	var declared state.EncryptionRow
	if err := json.Unmarshal(row, &declared); err != nil {
		return fmt.Errorf("parsing the stored encryption configuration: %w", err)
	}
	parsed, err := k8sencrypt.ParseStored(declared.Config)
	if err != nil {
		return fmt.Errorf("parsing the stored encryption configuration: %w", err)
	}
	e.row, e.prefix, e.set = row, declared.Prefix, k8sencrypt.NewSet(parsed, declared.Prefix)
	return nil
}

// KeepInForce stores the active encryption configuration and makes this member declare it. The
// member that originally declared the configuration may have been removed, and encrypted values
// cannot be read without the configuration.
func (e *Encryption) KeepInForce(d *datadir.Dir, c *core.Core) error {
	if e.row != nil {
		return nil
	}
	row, err := c.EncryptionInForce()
	if err != nil || row == nil {
		return err
	}
	return errors.Join(d.Store(layout.Encryption, row), e.use(row))
}

// errNoLevel means that the member has to wait for an upgrade before declaring a configuration.
var errNoLevel = fault.New(fault.Unavailable, "some members do not support encryption configurations yet")

// Declare writes this member's configuration to the Raft log, unless its row is up to date. The
// most recent configuration declared by any member applies to all members. A member that is started
// without a configuration withdraws its earlier declaration.
func (e *Encryption) Declare(ctx context.Context, c *core.Core, id uint64, box *seal.Boxes) error {
	key := state.EncryptionKey(id)
	page, err := c.Range(ctx, member.Self, core.RangeRequest{
		Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.KeySpan(key), Limit: 1, NoCount: true},
	})
	if err != nil {
		return err
	}
	own := state.Compare{Span: storage.KeySpan(key), Target: state.CompareMod}
	if len(page.KVs) > 0 {
		own.Number = page.KVs[0].ModRevision
	}
	txn := &state.Txn{Space: mvcc.SpaceCA, Compare: []state.Compare{own}}
	if e.row == nil {
		if len(page.KVs) == 0 {
			return nil
		}
		txn.Success = []state.Op{{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: own.Span}}}
	} else if err := e.declaration(ctx, c, box, key, page.KVs, txn); err != nil || txn.Success == nil {
		return err
	}
	res, err := c.Txn(ctx, member.Self, txn, false)
	if err != nil {
		return err
	}
	if !res.Succeeded {
		return errors.New("the encryption configuration was modified concurrently")
	}
	if e.row == nil {
		e.log.Warn("withdrew this member's encryption configuration because the member was started without one")
	} else {
		from := cmp.Or(e.file, "none: carried over from before the restore or --force-new-cluster")
		e.log.Info("declared the encryption configuration; it now applies to every member", "file", from)
	}
	return nil
}

// declaration adds to txn the writes that declare this member's configuration, unless the member's
// row is up to date. The method first checks that the configuration does not make any client's
// value unreadable.
func (e *Encryption) declaration(ctx context.Context, c *core.Core, box *seal.Boxes, key []byte, rows []mvcc.KV, txn *state.Txn) error {
	if len(rows) > 0 {
		have, err := box.Open(state.EncryptionPurpose(), string(key), rows[0].Value)
		if err != nil || string(have) == string(e.row) {
			return err
		}
	}
	status, err := c.Status(ctx, member.Self)
	if err != nil {
		return err
	}
	if status.FeatureLevel < state.EncryptionLevel {
		return errNoLevel
	}
	// Every declaration writes this row, so an unchanged revision proves that the recorded keys are
	// still current.
	mark := state.Compare{Span: storage.KeySpan(state.EncryptionPrefixKey()), Target: state.CompareMod}
	page, err := c.Range(ctx, member.Self, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: mark.Span, Limit: 1, NoCount: true}})
	if err != nil {
		return err
	}
	if len(page.KVs) > 0 {
		mark.Number = page.KVs[0].ModRevision
	}
	set, err := c.Encryption.CheckEncryption(ctx, member.Self, e.set)
	if err != nil {
		return err
	}
	sealed, err := box.Seal(state.EncryptionPurpose(), string(key), e.row)
	if err != nil {
		return err
	}
	txn.Compare = append(txn.Compare, mark)
	txn.Success = append([]state.Op{{Put: &state.Put{Space: mvcc.SpaceCA, Key: key, Value: sealed}}}, state.EncryptionRecord(set)...)
	return nil
}
