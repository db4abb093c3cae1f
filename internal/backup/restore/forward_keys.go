package restore

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// The rows that `rotate backup` writes in one transaction.
const (
	recoveryRow     = backup.RecoveryRow
	openSignerRow   = "backup/signer"
	sealedSignerRow = "secret/backup/signer"
	successionRow   = "backup/succession"
)

var errUnknownSecret = errors.New("it is encrypted with a cluster secret that no readable backup contains")

// open decrypts a row that is sealed under a cluster secret.
func (c *carry) open(key string, sealed []byte) ([]byte, error) {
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

// kmsKey adds a key. An ID contains random bits, so no two keys have the same one.
func (c *carry) kmsKey(r change) error {
	if c.have(r.key) != nil {
		return nil
	}
	key, err := c.open(r.key, r.after)
	clear(key)
	if id := r.name(2); err != nil {
		c.undo("kms-key", id, fmt.Sprintf("the KMS key %s is missing, so what it encrypted cannot be decrypted: %v", id, err), "holdfast kms rotate")
		return nil
	}
	delete(c.undone, [2]string{"kms-key", r.name(2)})
	c.rows[r.key] = r.after
	c.kept.add(topic{"kms-key", "KMS keys"}, r.name(2))
	return nil
}

// currentKMSKey notes a candidate for the current key. chooseKMSKey decides when all keys are known.
func (c *carry) currentKMSKey(r change) error {
	c.kmsCurrent = append(c.kmsCurrent, r)
	return nil
}

// chooseKMSKey makes the key with the highest number current. Of two rotations that raced for a
// number, the first in the log has won.
func (c *carry) chooseKMSKey(r change) error {
	have, after, err := versions[struct {
		ID     string
		Number int
	}](c, r)
	if err == nil && after.Number > have.Number && c.have("secret/kms/"+after.ID) != nil {
		c.rows[r.key] = r.after
	}
	return err
}

// clusterSecret makes a later cluster secret the one that seals. The row says that the rotation is
// not done, so the new leader encrypts the restored secrets again.
func (c *carry) clusterSecret(r change) error {
	have, after, err := versions[authority.SecretRow](c, r)
	if err != nil || after.Key == have.Key || !after.Since.After(have.Since) {
		return err
	}
	if c.keys == nil || !c.keys.Use(after.Key) {
		c.undo("cluster-secret", "", "the cluster secret was rotated later, and the previous one is in force again", "holdfast rotate secret")
		return nil
	}
	delete(c.undone, [2]string{"cluster-secret", ""})
	c.rows[r.key] = r.after
	c.kept.add(topic{"cluster-secret", "rotations of the cluster secret"}, after.Key)
	return c.set(r.key, fields{"done": nil})
}

// gossipKey takes the key that the agents have installed since.
func (c *carry) gossipKey(r change) error {
	if r.after == nil || !r.changed() {
		return nil
	}
	after, err := c.open(r.key, r.after)
	for _, sealed := range [][]byte{r.before, c.have(r.key)} {
		if key, _ := c.open(r.key, sealed); err == nil && bytes.Equal(key, after) {
			return nil // only encrypted again
		}
	}
	if err != nil || !c.certain {
		c.undo("gossip-key", "", "the gossip key was rotated later, and the previous one is in force again", "holdfast rotate gossip")
		return nil
	}
	delete(c.undone, [2]string{"gossip-key", ""})
	c.rows[r.key] = r.after
	c.kept.add(topic{"gossip-key", "gossip keys"}, "gossip")
	return nil
}

// recoveryCode takes a later recovery code, and with it the key that signs backups. It does so only
// if the code is certain to have been in force: the code of a failed request was never printed.
func (c *carry) recoveryCode(r change) error {
	have, after, err := versions[struct {
		Code    string
		Created time.Time
	}](c, r)
	// Only between histories does the time decide: a clock may be wrong, and a code can be withdrawn.
	later := r.before != nil && bytes.Equal(r.before, c.have(r.key)) || after.Created.After(have.Created)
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
		c.undo("recovery-code", "", "the recovery code was replaced later, and the previous code and backup keys are in force again", "holdfast rotate backup")
		return nil
	}
	delete(c.undone, [2]string{"recovery-code", ""})
	c.rows[r.key], c.rows[successionRow], c.nextCode = r.after, nil, true
	c.kept.add(topic{"recovery-code", "recovery codes, with their backup keys"}, after.Code)
	return nil
}

// withRecoveryCode takes a row that belongs to the recovery code, whose key sorts first.
func (c *carry) withRecoveryCode(r change) error {
	if c.nextCode {
		c.rows[r.key] = r.after
	}
	return nil
}
