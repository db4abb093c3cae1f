package carryover

import (
	"bytes"
	"encoding/json"
)

// joinSecret carries over the revocation of a join secret. It also keeps the record of a later
// secret, which the hosts still have, so that the next rotation revokes it.
func (c *Merger) joinSecret(r Change) error {
	have, after, err := Versions[struct{ Revoked json.RawMessage }](c, r)
	if err != nil || have.Revoked != nil {
		return err
	}
	if after.Revoked == nil && c.Value(r.Key) == nil || after.Revoked != nil && c.Revoke("join-secret", "revoked join secrets", r.name(1)) {
		c.rows[r.Key] = r.After
	}
	return nil
}

// deniedMembers carries over an admin's removal of a member, and a readmission that is known to have
// taken effect.
func (c *Merger) deniedMembers(r Change) error {
	switch {
	case !r.Changed():
	case r.After != nil:
		if c.Revoke("removed-member", "removals of members", r.name(1)) {
			c.rows[r.Key] = r.After
		}
	case r.Certain && c.Value(r.Key) != nil:
		const kind, text = "readmitted-member", "readmissions of members"
		if !c.Conflicts(r.Step, bytes.Equal(r.Before, c.Value(r.Key)), kind, text, r.name(1)) {
			c.rows[r.Key] = nil
			c.Keep(kind, text, r.name(1))
		}
	}
	return nil
}
