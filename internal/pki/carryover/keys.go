package carryover

import (
	"errors"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// previousKMSKey carries over the creation time of a key. The row never changes.
func (c *Merger) previousKMSKey(r Change) error {
	if c.Value(r.Key) == nil {
		c.rows[r.Key] = r.After
	}
	return nil
}

// disabledKMSKey never disables a key, because the restored data may still be encrypted with a key
// that was disabled later. A key that was enabled later is enabled, because a client needed it.
func (c *Merger) disabledKMSKey(r Change) error {
	id, disabled := r.name(2), c.Value(r.Key) != nil
	switch {
	case r.After == nil:
		c.Retract("kms-key-disabled", id)
		if disabled {
			c.rows[r.Key] = nil
			c.Keep("kms-key-enabled", "KMS keys that were enabled again", id)
		}
	case !disabled && r.Changed():
		c.ReportUndone("kms-key-disabled", id, fmt.Sprintf("the KMS key %s was disabled after the restore point, and is enabled again because restored objects may use it; "+
			"rewrite the objects before you disable the key", id), "holdfast kms disable "+id)
	}
	return nil
}

// reportNeededKMSKeys reports the keys that stay disabled although restored objects use them. Such
// a key was already disabled at the restore point.
func (c *Merger) reportNeededKMSKeys() error {
	rows, err := caspace.RowsOf(c.m)(caspace.Prefix(caspace.DisabledKMSKeyRows))
	if err != nil {
		return err
	}
	counts := map[string]int64{}
	for _, kv := range rows {
		if key := string(kv.Key); c.Value(key) != nil {
			counts[key[len(caspace.DisabledKMSKeyRows):]] = 0
		}
	}
	var from []byte
	for more := len(counts) > 0; more; more = from != nil {
		if from, err = c.m.CountKMSObjects(from, counts); err != nil {
			return err
		}
	}
	for id, n := range counts {
		if n > 0 {
			c.ReportUndone("kms-key-needed", id, fmt.Sprintf("the KMS key %s is disabled, so API servers cannot read the restored objects that use it (%d)", id, n), "holdfast kms enable "+id)
		}
	}
	return nil
}

var errUnknownSecret = errors.New("the row is encrypted with a cluster secret that is not in any readable backup")

// Open decrypts a row that is encrypted with a cluster secret. purpose is needed only for rows that
// authority.OwnSealedRows does not list.
func (c *Merger) Open(key, purpose string, sealed []byte) ([]byte, error) {
	place := key
	for _, rows := range authority.OwnSealedRows() {
		if strings.HasPrefix(key, rows.Prefix) {
			if purpose = rows.Purpose; rows.Short {
				place = strings.TrimPrefix(key, "secret/")
			}
		}
	}
	if c.keys == nil {
		return nil, errUnknownSecret
	}
	plain, err := c.keys.Open(purpose, place, sealed)
	if err != nil {
		return nil, errUnknownSecret
	}
	return plain, nil
}

// kmsKey carries over a KMS key. Key IDs contain random bits, so they cannot collide.
func (c *Merger) kmsKey(r Change) error {
	if c.Value(r.Key) != nil {
		return nil
	}
	key, err := c.Open(r.Key, kmskeys.KeyPurpose, r.After)
	clear(key)
	if id := r.name(2); err != nil {
		c.ReportUndone("kms-key", id, fmt.Sprintf("the KMS key %s is missing, so data encrypted with it cannot be decrypted: %v", id, err), "holdfast rotate kms")
		return nil
	}
	c.Retract("kms-key", r.name(2))
	c.rows[r.Key] = r.After
	c.Keep("kms-key", "KMS keys", r.name(2))
	return nil
}

// currentKMSKey records a candidate for the current key. chooseKMSKey picks one after all keys are
// known.
func (c *Merger) currentKMSKey(r Change) error {
	c.kmsCurrent = append(c.kmsCurrent, r)
	return nil
}

// chooseKMSKey makes the key with the highest number the current key. If two rotations raced for
// the same number, the first in the log wins.
func (c *Merger) chooseKMSKey(r Change) error {
	have, after, err := Versions[struct {
		ID     string
		Number int
	}](c, r)
	if err == nil && after.Number > have.Number && c.Value(caspace.KMSKeyRows+after.ID) != nil {
		c.rows[r.Key] = r.After
	}
	return err
}

// clusterSecret activates a later cluster secret. It marks the rotation as unfinished, so that the
// new leader re-encrypts the restored secrets.
func (c *Merger) clusterSecret(r Change) error {
	have, after, err := Versions[authority.SecretRow](c, r)
	if err != nil || after.Key == have.Key || !after.Since.After(have.Since) {
		return err
	}
	if c.keys == nil || !c.keys.Use(after.Key) {
		c.ReportUndone("cluster-secret", "", "the cluster secret was rotated after the restore point, and the previous secret is in use again", "holdfast rotate secret")
		return nil
	}
	c.Retract("cluster-secret", "")
	c.rows[r.Key] = r.After
	c.Keep("cluster-secret", "rotations of the cluster secret", after.Key)
	return c.set(r.Key, fields{"done": nil})
}
