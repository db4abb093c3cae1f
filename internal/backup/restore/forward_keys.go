package restore

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// The rows that `rotate backup` writes in one transaction.
const (
	recoveryRow     = backup.RecoveryRow
	openSignerRow   = "backup/signer"
	sealedSignerRow = "secret/backup/signer"
	successionRow   = "backup/succession"
)

var errUnknownSecret = errors.New("the row is encrypted with a cluster secret that is not in any readable backup")

// open decrypts a row that is encrypted with a cluster secret.
func (c *carry) open(key string, sealed []byte) ([]byte, error) {
	if key == gossipkeys.PlainRow {
		return sealed, nil
	}
	purpose, place := backup.SealedRows()[key], key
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
func (c *carry) kmsKey(r change) error {
	if c.currentValue(r.key) != nil {
		return nil
	}
	key, err := c.open(r.key, r.after)
	clear(key)
	if id := r.name(2); err != nil {
		c.reportUndone("kms-key", id, fmt.Sprintf("the KMS key %s is missing, so data encrypted with it cannot be decrypted: %v", id, err), "holdfast kms rotate")
		return nil
	}
	delete(c.undone, [2]string{"kms-key", r.name(2)})
	c.rows[r.key] = r.after
	c.kept.add(topic{"kms-key", "KMS keys"}, r.name(2))
	return nil
}

// currentKMSKey records a candidate for the current key. chooseKMSKey picks one after all keys are
// known.
func (c *carry) currentKMSKey(r change) error {
	c.kmsCurrent = append(c.kmsCurrent, r)
	return nil
}

// chooseKMSKey makes the key with the highest number the current key. If two rotations raced for
// the same number, the first in the log wins.
func (c *carry) chooseKMSKey(r change) error {
	have, after, err := versions[struct {
		ID     string
		Number int
	}](c, r)
	if err == nil && after.Number > have.Number && c.currentValue("secret/kms/"+after.ID) != nil {
		c.rows[r.key] = r.after
	}
	return err
}

// clusterSecret activates a later cluster secret. It marks the rotation as unfinished, so that the
// new leader re-encrypts the restored secrets.
func (c *carry) clusterSecret(r change) error {
	have, after, err := versions[authority.SecretRow](c, r)
	if err != nil || after.Key == have.Key || !after.Since.After(have.Since) {
		return err
	}
	if c.keys == nil || !c.keys.Use(after.Key) {
		c.reportUndone("cluster-secret", "", "the cluster secret was rotated after the restore point, and the previous secret is in use again", "holdfast rotate secret")
		return nil
	}
	delete(c.undone, [2]string{"cluster-secret", ""})
	c.rows[r.key] = r.after
	c.kept.add(topic{"cluster-secret", "rotations of the cluster secret"}, after.Key)
	return c.set(r.key, fields{"done": nil})
}

// gossipKey carries over a gossip key that the agents installed after the restore point.
func (c *carry) gossipKey(r change) error {
	if r.after == nil || !r.changed() {
		return nil
	}
	after, err := c.open(r.key, r.after)
	for _, sealed := range [][]byte{r.before, c.currentValue(r.key)} {
		if key, _ := c.open(r.key, sealed); err == nil && bytes.Equal(key, after) {
			return nil // same key, only re-encrypted
		}
	}
	if err != nil || !c.certain {
		remedy := "holdfast rotate gossip"
		if r.key == gossipkeys.PlainRow {
			remedy = "holdfast consul keyring"
		}
		c.reportUndone("gossip-key", "", "the gossip key was rotated after the restore point, and the previous key is in use again", remedy)
		return nil
	}
	delete(c.undone, [2]string{"gossip-key", ""})
	c.rows[r.key] = r.after
	c.kept.add(topic{"gossip-key", "gossip keys"}, "gossip")
	return nil
}

// recoveryCode carries over a later recovery code together with the backup signing key. The code is
// carried over only if it is known to have taken effect, because the code of a failed request was
// never shown to the admin.
func (c *carry) recoveryCode(r change) error {
	have, after, err := versions[struct {
		Code    string
		Created time.Time
	}](c, r)
	// Rely on timestamps only across histories, because a clock may be wrong and a code can be
	// withdrawn.
	later := r.before != nil && bytes.Equal(r.before, c.currentValue(r.key)) || after.Created.After(have.Created)
	if err != nil || r.after == nil || after.Code == have.Code || !later {
		return err
	}
	usable := c.certain
	for _, row := range c.batch {
		if usable && row.key == sealedSignerRow && row.after != nil {
			_, err := c.open(row.key, row.after)
			usable = err == nil
		}
	}
	if !usable {
		c.reportUndone("recovery-code", "", "the recovery code was replaced after the restore point, and the previous code and backup keys are in use again", "holdfast rotate backup")
		return nil
	}
	delete(c.undone, [2]string{"recovery-code", ""})
	c.rows[r.key], c.rows[successionRow], c.nextCode = r.after, nil, true
	c.kept.add(topic{"recovery-code", "recovery codes, with their backup keys"}, after.Code)
	return nil
}

// withRecoveryCode carries over a row if the recovery code that it belongs to was carried over. The
// recovery code's row sorts first, so it has already been merged.
func (c *carry) withRecoveryCode(r change) error {
	if c.nextCode {
		c.rows[r.key] = r.after
	}
	return nil
}
