package carryover

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/store/caspace"
)

// revocation carries over a revocation, even if the restored state does not contain the certificate
// or its issuer.
func (c *Merger) revocation(r Change) error {
	_, serial, _ := strings.Cut(r.name(1), "/")
	if c.Value(r.Key) == nil && c.Revoke("revocation", "certificate revocations", shortIssuer(r.name(1))+"/"+serial) {
		c.rows[r.Key] = r.After
	}
	return nil
}

// compromisedKey carries over the record that prevents a compromised key from being certified
// again.
func (c *Merger) compromisedKey(r Change) error {
	if c.Value(r.Key) == nil && c.Revoke("compromised-key", "keys that were revoked as compromised", shortIssuer(r.name(1))) {
		c.rows[r.Key] = r.After
	}
	return nil
}

// shortIssuer returns the abbreviated issuer of a name of the form ISSUER/SERIAL.
func shortIssuer(name string) string {
	issuer, _, _ := strings.Cut(name, "/")
	return issuer[:min(len(issuer), 16)]
}

// renewals merges the row that tracks a certificate and its renewals. A revocation applies to all
// of them, including expired certificates that appear in no CRL.
func (c *Merger) renewals(r Change) error {
	type live struct {
		Issuer   string    `json:"issuer"`
		Serial   string    `json:"serial"`
		NotAfter time.Time `json:"notAfter"`
	}
	have, after, err := Versions[struct {
		Ended       bool   `json:"ended,omitempty"`
		Compromised bool   `json:"compromised,omitempty"`
		Live        []live `json:"live,omitempty"`
	}](c, r)
	switch {
	case err != nil || have.Ended && (have.Compromised || !after.Compromised):
		return err
	case after.Ended:
		_, serial, _ := strings.Cut(r.name(1), "/")
		if c.Revoke("renewal", "certificates that can no longer be renewed", shortIssuer(r.name(1))+"/"+serial) {
			c.rows[r.Key] = r.After
		}
		return nil
	}
	known := len(have.Live)
	for _, cert := range after.Live {
		if c.issuers[cert.Issuer] && !slices.ContainsFunc(have.Live, func(l live) bool { return l.Serial == cert.Serial }) {
			have.Live = append(have.Live, cert)
		}
	}
	if len(have.Live) > known {
		c.rows[r.Key], err = json.Marshal(have)
	}
	return err
}

// grant carries over a grant's revocation and use count. A grant created after the restore point is
// lost, so its certificates can no longer be renewed. If such a grant was revoked and a file can
// declare it, its row is kept, so that `holdfast apply` does not create it again.
func (c *Merger) grant(r Change) error {
	have, after, err := Versions[struct {
		To                               string
		Uses, Used                       int
		Updated                          int64
		Expires                          time.Time
		Client                           bool
		OIDC, Limits, Revoked, RevokedBy json.RawMessage
	}](c, r)
	if err != nil {
		return err
	}
	if c.Value(r.Key) == nil {
		if key := [2]string{"grant", r.name(1)}; after.Revoked != nil {
			delete(c.undone, key)
			if (after.Client || after.OIDC != nil) && c.Revoke("grant", "revoked grants", key[1]) {
				c.rows[r.Key] = r.After
			}
		} else {
			c.ReportUndone(key[0], key[1], fmt.Sprintf("the grant %s to %q was created after the restore point and no longer exists, so its certificates cannot be renewed", key[1], after.To))
		}
		return nil
	}
	changed := fields{}
	if after.Updated > have.Updated && c.Revoke("grant-changed", "changed grants", r.name(1)) {
		// The update may have withdrawn an identity, a signing key or a name. Extensions revert, because
		// the restored indexes may lack a grant that had ended.
		changed["updated"], changed["oidc"], changed["limits"] = strconv.AppendInt(nil, after.Updated, 10), after.OIDC, after.Limits
		if after.Expires.Before(have.Expires) {
			changed["expires"] = strconv.AppendQuote(nil, after.Expires.Format(time.RFC3339Nano))
		}
		if after.Uses != 0 && (have.Uses == 0 || after.Uses < have.Uses) {
			changed["uses"] = strconv.AppendInt(nil, int64(after.Uses), 10)
		}
	}
	if after.Used > have.Used {
		changed["used"] = strconv.AppendInt(nil, int64(after.Used), 10)
	}
	if have.Revoked == nil && after.Revoked != nil && c.Revoke("grant", "revoked grants", r.name(1)) {
		changed["revoked"], changed["revokedBy"] = after.Revoked, after.RevokedBy
	}
	if len(changed) == 0 {
		return nil
	}
	return c.set(r.Key, changed)
}

// withdrawal carries over a record that keeps `holdfast apply` from restoring access.
// The report already lists the subject or CA if the restored state has it.
func (c *Merger) withdrawal(r Change) error {
	if c.Value(r.Key) == nil && !c.SkipRevocations {
		c.rows[r.Key] = r.After
	}
	return nil
}

// cutoff carries over the last revocation of a name, whose time decides which unrecorded certificates
// members refuse.
func (c *Merger) cutoff(r Change) error {
	have, after, err := Versions[time.Time](c, r)
	if err == nil && after.After(have) && c.Revoke("cutoff", "names whose unrecorded certificates are refused", r.name(1)) {
		c.rows[r.Key] = r.After
	}
	return err
}

// acmeAccount carries over the deactivation, revocation or deletion of an account, and any key
// rollover, so that the previous key stays invalid.
func (c *Merger) acmeAccount(r Change) error {
	type account struct{ Status, Key json.RawMessage }
	have, after, err := Versions[account](c, r)
	if err != nil || c.Value(r.Key) == nil {
		return err
	}
	ended := topic{"acme-account", "deactivated or deleted ACME accounts"}
	if r.After == nil {
		if c.Revoke(ended.kind, ended.text, r.name(2)) {
			c.rows[r.Key] = nil
		}
		return nil
	}
	var before account
	if err := Decode(r.Before, &before); err != nil {
		return err
	}
	changed := fields{}
	const kind, text = "acme-account-key", "ACME account key changes"
	if !bytes.Equal(after.Key, before.Key) && !bytes.Equal(after.Key, have.Key) && !c.Conflicts(r.Step, bytes.Equal(before.Key, have.Key), kind, text, r.name(2)) {
		changed["key"] = after.Key
		c.Keep(kind, text, r.name(2))
	}
	const valid = `"valid"`
	if string(after.Status) != valid && string(have.Status) == valid && c.Revoke(ended.kind, ended.text, r.name(2)) {
		changed["status"] = after.Status
	}
	if len(changed) == 0 {
		return nil
	}
	return c.set(r.Key, changed)
}

// acmeKey carries over the index row that maps a newer account key to a restored account.
func (c *Merger) acmeKey(r Change) error {
	var id string
	if err := Decode(r.After, &id); err != nil || r.After == nil || !r.Changed() {
		return err
	}
	if name, _, _ := strings.Cut(r.name(2), "/"); c.Value(caspace.ACMEAccountRows+name+"/"+id) != nil {
		c.rows[r.Key] = r.After
	}
	return nil
}

// acmeExternalKey ensures that a used external account binding (EAB) key cannot be used again.
func (c *Merger) acmeExternalKey(r Change) error {
	have, after, err := Versions[struct{ Account json.RawMessage }](c, r)
	if err != nil || c.Value(r.Key) == nil || have.Account != nil || after.Account == nil {
		return err
	}
	c.Keep("acme-eab-key", "used ACME EAB keys", r.name(2))
	return c.set(r.Key, fields{"account": after.Account})
}

// swarmMove carries over the withdrawal of a swarm's permission to migrate.
func (c *Merger) swarmMove(r Change) error {
	if r.After == nil && c.Value(r.Key) != nil && c.Revoke("swarm-move", "withdrawn swarm migration permissions", r.name(1)) {
		c.rows[r.Key] = nil
	}
	return nil
}

// swarmNode carries over the newest certificate of a swarm node; the node is rejected if that
// certificate is revoked. An unconfirmed change never replaces a revoked certificate.
func (c *Merger) swarmNode(r Change) error {
	have := c.Value(r.Key)
	if r.After == nil || !r.Changed() || bytes.Equal(r.After, have) ||
		c.Conflicts(r.Step, have == nil || bytes.Equal(r.Before, have), "swarm-node", "new certificates of swarm nodes", r.name(1)) {
		return nil
	}
	if have == nil || r.Certain || c.Value(caspace.RevokedRows+string(have)) == nil {
		c.rows[r.Key] = r.After
	}
	return nil
}

// certificate adds the record of a later certificate, if the restored state has its issuer.
func (c *Merger) certificate(r Change) error {
	if issuer, serial, _ := strings.Cut(r.name(1), "/"); c.issuers[issuer] && c.Value(r.Key) == nil {
		c.rows[r.Key] = r.After
		c.Keep("certificate", "records of certificates issued after the restore point", shortIssuer(issuer)+"/"+serial)
	}
	return nil
}

// certificateIndex carries over an index row whose key ends with ISSUER/SERIAL.
func (c *Merger) certificateIndex(r Change) error {
	parts := strings.Split(r.Key, "/")
	if c.issuers[parts[len(parts)-2]] && c.Value(r.Key) == nil {
		c.rows[r.Key] = r.After
	}
	return nil
}

// latestCertificate carries over the row that identifies the newest certificate for a set of names.
func (c *Merger) latestCertificate(r Change) error {
	have, after, err := Versions[struct{ NotAfter time.Time }](c, r)
	if issuer, _, _ := strings.Cut(r.name(1), "/"); err == nil && c.issuers[issuer] && after.NotAfter.After(have.NotAfter) {
		c.rows[r.Key] = r.After
	}
	return err
}

// crlNumber raises the lower bound of an issuer's CRL numbers.
func (c *Merger) crlNumber(r Change) error {
	r.Key = caspace.CRLFloorRows + r.name(1)
	have, after, err := Versions[struct{ Number int64 }](c, r)
	if err == nil && after.Number > have.Number {
		c.rows[r.Key] = fmt.Appendf(nil, `{"number":%d}`, after.Number)
	}
	return err
}
