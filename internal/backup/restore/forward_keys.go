package restore

import (
	"bytes"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// open returns the plaintext of a row that holds a key.
func (c *carry) open(key string, value []byte) ([]byte, error) {
	if key == caspace.PlainGossipKeyRow {
		return value, nil
	}
	return c.Open(key, backup.SealedRows()[key], value)
}

// gossipKey carries over a gossip key that the agents installed after the restore point.
func (c *carry) gossipKey(r carryover.Change) error {
	if r.After == nil || !r.Changed() {
		return nil
	}
	after, err := c.open(r.Key, r.After)
	before, _ := c.open(r.Key, r.Before)
	have, _ := c.open(r.Key, c.Value(r.Key))
	if err == nil && (bytes.Equal(before, after) || bytes.Equal(have, after)) {
		return nil // same key, only re-encrypted
	}
	if c.Conflicts(r.Step, bytes.Equal(before, have), "gossip-key", "gossip keys", "gossip") {
		return nil
	}
	if err != nil || !r.Certain {
		remedy := "holdfast rotate gossip"
		if r.Key == caspace.PlainGossipKeyRow {
			remedy = "holdfast consul keyring"
		}
		c.ReportUndone("gossip-key", "", "the gossip key was rotated after the restore point, and the previous key is in use again", remedy)
		return nil
	}
	c.Retract("gossip-key", "")
	c.Put(r.Key, r.After)
	c.Keep("gossip-key", "gossip keys", "gossip")
	return nil
}

// recoveryCode carries over a later recovery code together with the backup signing key. The code is
// carried over only if it is known to have taken effect, because the code of a failed request was
// never shown to the admin.
func (c *carry) recoveryCode(r carryover.Change) error {
	have, after, err := carryover.Versions[struct {
		Code    string
		Created time.Time
	}](c.Merger, r)
	// Rely on timestamps only across histories, because a clock may be wrong and a code can be
	// withdrawn.
	later := r.Before != nil && bytes.Equal(r.Before, c.Value(r.Key)) || after.Created.After(have.Created)
	if err != nil || r.After == nil || after.Code == have.Code || !later {
		return err
	}
	usable := r.Certain
	for _, row := range r.Rows {
		if usable && row.Key == caspace.SealedSignerRow && row.After != nil {
			_, err := c.open(row.Key, row.After)
			usable = err == nil
		}
	}
	if !usable {
		c.ReportUndone("recovery-code", "", "the recovery code was replaced after the restore point, and the previous code and backup keys are in use again", "holdfast rotate backup")
		return nil
	}
	c.Retract("recovery-code", "")
	c.Put(r.Key, r.After)
	c.Put(caspace.SignerSuccessionRow, nil)
	for _, row := range r.Rows {
		if row.Key == caspace.PlainSignerRow || row.Key == caspace.SealedSignerRow || row.Key == caspace.SignerSuccessionRow {
			c.Put(row.Key, row.After)
		}
	}
	c.Keep("recovery-code", "recovery codes, with their backup keys", after.Code)
	return nil
}

// withRecoveryCode is the merge function of the rows that only recoveryCode changes.
func (*carry) withRecoveryCode(carryover.Change) error { return nil }
