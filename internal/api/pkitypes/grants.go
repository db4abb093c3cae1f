package pkitypes

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
)

// Grant permits a non-admin to request certificates from one CA.
type Grant struct {
	ID        string          `json:"id"`
	Name      string          `json:"name,omitempty"` // set for a declared grant; see GrantID
	Authority string          `json:"authority"`
	To        string          `json:"to"`
	Client    bool            `json:"client,omitempty"`
	CFSSL     bool            `json:"cfssl,omitempty"`
	AuthKey   []byte          `json:"-"` // cfssl secret; set only when the grant is created
	OIDC      *idtoken.Issuer `json:"oidc,omitempty"`
	Limits    certs.Limits    `json:"limits"`
	Created   time.Time       `json:"created"`
	By        string          `json:"by"`
	Parent    string          `json:"parent,omitempty"` // ISSUER/SERIAL of the creator's certificate
	Expires   time.Time       `json:"expires"`
	Uses      int             `json:"uses,omitempty"` // 0 means unlimited
	Used      int             `json:"used,omitempty"` // counted only if Uses is not 0
	Revoked   *time.Time      `json:"revoked,omitempty"`
	// Invalidated is set in lists if a restore or a failover has deleted the token or the cfssl key.
	Invalidated bool `json:"invalidated,omitempty"`
}

// HasUsesLeft reports whether g is active and has not reached its certificate limit.
func (g *Grant) HasUsesLeft(now time.Time) bool {
	return g.Active(now) && (g.Uses == 0 || g.Used < g.Uses)
}

// GrantPage is a page of grants, ordered by ID. Next is the start of the next page, and is empty on
// the last page.
type GrantPage struct {
	Grants []Grant `json:"grants"`
	Next   string  `json:"next,omitempty"`
}

// Active reports whether g has neither expired nor been revoked.
func (g *Grant) Active(now time.Time) bool { return g.Revoked == nil && now.Before(g.Expires) }

// GrantAnswer is a grant with its token, which is a secret.
type GrantAnswer struct {
	Grant
	Token string `json:"token,omitempty"`

	Key     string   `json:"authKey,omitempty"` // secret cfssl auth key, in hexadecimal
	Remotes []string `json:"remotes,omitempty"` // addresses at which cfssl can use the key

	Origin *Origin `json:"origin,omitempty"` // for an OIDC grant, where workloads send their requests
}

// GrantID returns the ID of the declared grant with the given name. A name has the same ID in every
// cluster, so neither concurrent requests nor a restore can give it a second grant. An ID is its own
// name, which allows a file to declare a grant that was created without a name.
func GrantID(name string) string {
	if len(name) == 16 && strings.Trim(name, "0123456789abcdef") == "" {
		return name
	}
	sum := sha256.Sum256([]byte("holdfast grant " + name))
	return hex.EncodeToString(sum[:8])
}
