package acme

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/mail"
	"net/url"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/caspace"
)

// Status values of accounts, orders, authorizations and challenges.
const (
	statusPending     = "pending"
	statusReady       = "ready"
	statusValid       = "valid"
	statusInvalid     = "invalid"
	statusDeactivated = "deactivated"
	statusRevoked     = "revoked" // by an admin
)

const (
	maxAccounts = 10_000 // active accounts per CA; see hasRoom
	maxContacts = 10
	// maxOrders is the maximum number of orders that an account may create per day.
	maxOrders = 2_000
)

// account is the stored form of an ACME account.
type account struct {
	Status   string          `json:"status"`
	Key      json.RawMessage `json:"key"` // JWK
	Contact  []string        `json:"contact,omitempty"`
	Created  time.Time       `json:"created"`
	External string          `json:"external,omitempty"` // ID of the external account binding (EAB) key
	By       string          `json:"by,omitempty"`       // admin who created the EAB key
	Parent   string          `json:"parent,omitempty"`   // ISSUER/SERIAL of that admin's certificate
	Day      string          `json:"day,omitempty"`      // day that Orders applies to
	Orders   int             `json:"orders,omitempty"`

	id string
}

func (s *Server) answerAccount(c *call, status int, id string, a *account) error {
	c.w.Header().Set("Location", c.url("account/"+id))
	out := map[string]any{"status": a.Status}
	if len(a.Contact) > 0 {
		out["contact"] = a.Contact
	}
	return c.answer(status, out)
}

func checkContacts(list []string) error {
	if len(list) > maxContacts {
		return malformed("an account can have at most 10 contacts")
	}
	for _, text := range list {
		address, ok := strings.CutPrefix(text, "mailto:")
		if !ok {
			return refusal(http.StatusBadRequest, "unsupportedContact", "only mailto: contacts are supported")
		}
		if parsed, err := mail.ParseAddress(address); err != nil || parsed.Address != address || len(text) > 300 {
			return refusal(http.StatusBadRequest, "invalidContact", "a contact must be a single email address without a display name")
		}
	}
	return nil
}

// accountOf returns the account that uses k, or nil if there is none. A key can be reused after a
// key rollover, in which case its stale index row is overwritten.
func (s *Server) accountOf(c *call, k *key) (row, *account, error) {
	var id string
	r, err := s.read(c.ctx, caspace.ACMEKeyRows+c.name+"/"+k.thumbprint(), &id)
	if err != nil || r.revision == 0 {
		return r, nil, err
	}
	a := &account{id: id}
	if _, err := s.read(c.ctx, caspace.ACMEAccountRows+c.name+"/"+id, a); err != nil || string(a.Key) != k.text {
		return r, nil, err
	}
	return r, a, nil
}

// newAccount creates an account for the key that signed the request, or returns the key's existing
// account.
func (s *Server) newAccount(c *call, _ string) error {
	var req struct {
		Contact  []string        `json:"contact"`
		Existing bool            `json:"onlyReturnExisting"`
		External json.RawMessage `json:"externalAccountBinding"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	byKey, existing, err := s.accountOf(c, c.key)
	if err != nil {
		return err
	}
	if existing != nil {
		c.auditAccount(existing)
		if existing.Status != statusValid {
			return refusal(http.StatusUnauthorized, "unauthorized", "the account for this key is "+existing.Status+": use another key")
		}
		return s.answerAccount(c, http.StatusOK, existing.id, existing)
	}
	if req.Existing {
		return refusal(http.StatusBadRequest, "accountDoesNotExist", "no account exists for this key")
	}
	if err := checkContacts(req.Contact); err != nil {
		return err
	}
	a := &account{Status: statusValid, Key: json.RawMessage(c.key.text), Contact: req.Contact, Created: s.o.Now().UTC()}
	id, err := s.newID()
	if err != nil {
		return err
	}
	changes := []change{{byKey, id}, {row{key: caspace.ACMEAccountRows + c.name + "/" + id}, a}}
	switch {
	case req.External != nil:
		used, err := s.bind(c, req.External, a, id)
		if err != nil {
			return err
		}
		changes = append(changes, used)
	case c.settings.External:
		return refusal(http.StatusForbidden, "externalAccountRequired", "this CA requires external account binding; ask an admin for a key (holdfast ca acme NAME --new-key)")
	}
	if room, err := s.hasRoom(c.ctx, c.name); err != nil || !room {
		return errors.Join(err, refusal(http.StatusTooManyRequests, "rateLimited", "the CA has reached its limit of accounts that were active in the last 90 days; share one account between several hosts"))
	}
	if err := s.write(c.ctx, changes...); err != nil {
		return err
	}
	s.o.Log.Info("created an ACME account", "authority", c.name, "account", id, "external", a.External, "remote-addr", c.r.RemoteAddr)
	return s.answerAccount(c, http.StatusCreated, id, a)
}

// bind verifies the external account binding (EAB) of a new account. It returns the change that
// marks the EAB key as used.
func (s *Server) bind(c *call, text json.RawMessage, a *account, id string) (change, error) {
	bad := func(detail string) (change, error) {
		return change{}, refusal(http.StatusForbidden, "unauthorized", "invalid external account binding: "+detail)
	}
	m, err := parseMessage(text)
	if err != nil {
		return bad(err.Error())
	}
	if m.header.URL != c.message.header.URL || m.header.Nonce != "" || !validID(m.header.KID) {
		return bad("the JWS must have the same url as the request, a key ID of this CA as kid, and no nonce")
	}
	authority.NoteCredential(c.ctx, "ACME external account key "+m.header.KID, false)
	var e external
	r, err := s.read(c.ctx, caspace.ACMEExternalRows+c.name+"/"+m.header.KID, &e)
	if err != nil {
		return change{}, err
	}
	if r.revision == 0 || e.Account != "" {
		return bad("the key is unknown, revoked or used; ask an admin for a new key (holdfast ca acme NAME --new-key)")
	}
	secret, err := s.o.Secrets.Open(externalPurpose, r.key, e.Secret)
	if err != nil {
		return change{}, err
	}
	if err := m.verifyShared(secret); err != nil {
		return bad(err.Error())
	}
	if k, err := parseKey(m.payload); err != nil || k.thumbprint() != c.key.thumbprint() {
		return bad("the binding was signed for a different account key")
	}
	a.External, a.By, a.Parent, e.Account = m.header.KID, e.By, e.Parent, id
	return change{r, e}, nil
}

// auditAccount records the account that signed the request for the audit log. The account counts as
// authenticated only if it has an external account binding, because otherwise anyone could have
// created it.
func (c *call) auditAccount(a *account) {
	authority.NoteCredential(c.ctx, authority.ACMEAccount+a.id, a.External != "")
}

// checkOwner returns an error unless id is the account that signed the request.
func (c *call) checkOwner(id string) error {
	if c.account == nil || c.account.id != id {
		return refusal(http.StatusForbidden, "unauthorized", "the resource belongs to another account")
	}
	return nil
}

func (s *Server) serveAccount(c *call, id string) error {
	if err := c.checkOwner(id); err != nil {
		return err
	}
	if c.isPostAsGet() {
		return s.answerAccount(c, http.StatusOK, id, c.account)
	}
	var req struct {
		Status  string    `json:"status"`
		Contact *[]string `json:"contact"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	if req.Status != "" && req.Status != statusDeactivated && req.Status != c.account.Status {
		return malformed("the status of an account can only be changed to deactivated")
	}
	if req.Contact != nil {
		if err := checkContacts(*req.Contact); err != nil {
			return err
		}
		c.account.Contact = *req.Contact
	}
	if req.Status != "" {
		c.account.Status = req.Status
	}
	if err := s.write(c.ctx, change{c.row, c.account}); err != nil {
		return err
	}
	return s.answerAccount(c, http.StatusOK, id, c.account)
}

// changeKey handles an account key rollover. The payload is a JWS signed by the new key.
func (s *Server) changeKey(c *call, _ string) error {
	m, err := parseMessage(c.message.payload)
	if err != nil {
		return malformed("invalid inner JWS: " + err.Error())
	}
	if m.header.JWK == nil || m.header.Nonce != "" || m.header.URL != c.message.header.URL {
		return malformed("the inner JWS must have the new key as jwk, the same url as the outer JWS, and no nonce")
	}
	next, err := parseKey(m.header.JWK)
	if err != nil {
		return badKey(err)
	}
	if err := m.verify(next); err != nil {
		return malformed("invalid inner JWS: " + err.Error())
	}
	var req struct {
		Account string          `json:"account"`
		Old     json.RawMessage `json:"oldKey"`
	}
	if err := json.Unmarshal(m.payload, &req); err != nil {
		return malformed("invalid inner payload: " + err.Error())
	}
	old, err := parseKey(req.Old)
	if err != nil || old.thumbprint() != c.key.thumbprint() {
		return malformed("oldKey is not the current key of the account")
	}
	if u, err := url.Parse(req.Account); err != nil || u.Path != Prefix+c.name+"/account/"+c.account.id {
		return malformed("the inner JWS refers to a different account")
	}
	taken, existing, err := s.accountOf(c, next)
	if err != nil {
		return err
	}
	if existing != nil {
		p := refusal(http.StatusConflict, "malformed", "the new key already has an account")
		p.location = c.url("account/" + existing.id)
		return p
	}
	c.account.Key = json.RawMessage(next.text)
	if err := s.write(c.ctx, change{taken, c.account.id}, change{c.row, c.account}); err != nil {
		return err
	}
	return s.answerAccount(c, http.StatusOK, c.account.id, c.account)
}
