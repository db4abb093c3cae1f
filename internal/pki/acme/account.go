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
)

// The states of accounts, orders and proofs.
const (
	statusPending     = "pending"
	statusReady       = "ready"
	statusValid       = "valid"
	statusInvalid     = "invalid"
	statusDeactivated = "deactivated"
	statusRevoked     = "revoked" // by an admin
)

const (
	maxAccounts = 10_000 // of one authority
	maxContacts = 10
	// maxOrders is how many orders an account may begin in a day.
	maxOrders = 2_000
)

// account is the row of an account.
type account struct {
	Status   string          `json:"status"`
	Key      json.RawMessage `json:"key"` // JWK
	Contact  []string        `json:"contact,omitempty"`
	Created  time.Time       `json:"created"`
	External string          `json:"external,omitempty"` // the external account that it is bound to
	By       string          `json:"by,omitempty"`       // the admin who has made that
	Parent   string          `json:"parent,omitempty"`   // ISSUER/SERIAL of that admin's certificate
	Day      string          `json:"day,omitempty"`      // when Orders were counted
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
		return malformed("an account has 10 contacts at most")
	}
	for _, text := range list {
		address, ok := strings.CutPrefix(text, "mailto:")
		if !ok {
			return refusal(http.StatusBadRequest, "unsupportedContact", "contacts are mailto: addresses")
		}
		if parsed, err := mail.ParseAddress(address); err != nil || parsed.Address != address || len(text) > 300 {
			return refusal(http.StatusBadRequest, "invalidContact", "a contact is one mail address, without a name")
		}
	}
	return nil
}

// accountOf finds the account of a key; nil if it has none. A key that an account had before is free: its row stays, and is written over.
func (s *Server) accountOf(c *call, k *key) (row, *account, error) {
	var id string
	r, err := s.read(c.ctx, keyRows+c.name+"/"+k.thumbprint(), &id)
	if err != nil || r.revision == 0 {
		return r, nil, err
	}
	a := &account{id: id}
	if _, err := s.read(c.ctx, accountRows+c.name+"/"+id, a); err != nil || string(a.Key) != k.text {
		return r, nil, err
	}
	return r, a, nil
}

// newAccount makes an account for the key of the request, or finds the one that it has.
func (s *Server) newAccount(c *call, _ string) error {
	var req struct {
		Contact  []string        `json:"contact"`
		Existing bool            `json:"onlyReturnExisting"`
		External json.RawMessage `json:"externalAccountBinding"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	byKey, there, err := s.accountOf(c, c.key)
	if err != nil {
		return err
	}
	if there != nil {
		c.show(there)
		if there.Status != statusValid {
			return refusal(http.StatusUnauthorized, "unauthorized", "the account of this key is "+there.Status+": use another key")
		}
		return s.answerAccount(c, http.StatusOK, there.id, there)
	}
	if req.Existing {
		return refusal(http.StatusBadRequest, "accountDoesNotExist", "this key has no account")
	}
	if err := checkContacts(req.Contact); err != nil {
		return err
	}
	a := &account{Status: statusValid, Key: json.RawMessage(c.key.text), Contact: req.Contact, Created: s.o.Now().UTC()}
	id, err := s.newID()
	if err != nil {
		return err
	}
	changes := []change{{byKey, id}, {row{key: accountRows + c.name + "/" + id}, a}}
	switch {
	case req.External != nil:
		used, err := s.bind(c, req.External, a, id)
		if err != nil {
			return err
		}
		changes = append(changes, used)
	case c.settings.External:
		return refusal(http.StatusForbidden, "externalAccountRequired", "accounts of this authority need a key that an admin has made (holdfast ca acme NAME --new-key)")
	}
	if n, err := s.count(c.ctx, accountRows+c.name+"/"); err != nil || n >= maxAccounts {
		return errors.Join(err, refusal(http.StatusTooManyRequests, "rateLimited", "the authority has as many accounts as it can have: use one account for several hosts"))
	}
	if err := s.write(c.ctx, changes...); err != nil {
		return err
	}
	s.o.Log.Info("an ACME account was made", "authority", c.name, "account", id, "external", a.External, "remote-addr", c.r.RemoteAddr)
	return s.answerAccount(c, http.StatusCreated, id, a)
}

// bind checks that the holder of an external account wants to have this key as an account. It returns the change that uses the external one up.
func (s *Server) bind(c *call, text json.RawMessage, a *account, id string) (change, error) {
	bad := func(detail string) (change, error) {
		return change{}, refusal(http.StatusForbidden, "unauthorized", "the external account: "+detail)
	}
	m, err := parseMessage(text)
	if err != nil {
		return bad(err.Error())
	}
	if m.header.URL != c.message.header.URL || m.header.Nonce != "" || !validID(m.header.KID) {
		return bad("its message needs the same url, a key id of this authority as kid, and no nonce")
	}
	authority.Show(c.ctx, "ACME external account key "+m.header.KID, false)
	var e external
	r, err := s.read(c.ctx, externalRows+c.name+"/"+m.header.KID, &e)
	if err != nil {
		return change{}, err
	}
	if r.revision == 0 || e.Account != "" {
		return bad("its key is unknown, revoked or used: an admin makes another one (holdfast ca acme NAME --new-key)")
	}
	secret, err := s.o.Secrets.Open(externalPurpose, r.key, e.Secret)
	if err != nil {
		return change{}, err
	}
	if err := m.verifyShared(secret); err != nil {
		return bad(err.Error())
	}
	if k, err := parseKey(m.payload); err != nil || k.thumbprint() != c.key.thumbprint() {
		return bad("it was signed for another key")
	}
	a.External, a.By, a.Parent, e.Account = m.header.KID, e.By, e.Parent, id
	return change{r, e}, nil
}

// show notes the account that has signed a request, for the audit log. Anybody can create an account
// unless it needs an external key.
func (c *call) show(a *account) { authority.Show(c.ctx, authority.ACMEAccount+a.id, a.External != "") }

// own checks that a path names the account that has signed the request.
func (c *call) own(id string) error {
	if c.account == nil || c.account.id != id {
		return refusal(http.StatusForbidden, "unauthorized", "that belongs to another account")
	}
	return nil
}

func (s *Server) serveAccount(c *call, id string) error {
	if err := c.own(id); err != nil {
		return err
	}
	if c.read() {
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
		return malformed("an account can only become deactivated")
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

// changeKey gives an account another key. The payload is a message that the new key has signed.
func (s *Server) changeKey(c *call, _ string) error {
	m, err := parseMessage(c.message.payload)
	if err != nil {
		return malformed("the inner message: " + err.Error())
	}
	if m.header.JWK == nil || m.header.Nonce != "" || m.header.URL != c.message.header.URL {
		return malformed("the inner message needs the new key as jwk, the same url, and no nonce")
	}
	next, err := parseKey(m.header.JWK)
	if err != nil {
		return badKey(err)
	}
	if err := m.verify(next); err != nil {
		return malformed("the inner message: " + err.Error())
	}
	var req struct {
		Account string          `json:"account"`
		Old     json.RawMessage `json:"oldKey"`
	}
	if err := json.Unmarshal(m.payload, &req); err != nil {
		return malformed("the inner payload: " + err.Error())
	}
	old, err := parseKey(req.Old)
	if err != nil || old.thumbprint() != c.key.thumbprint() {
		return malformed("oldKey is not the present key of the account")
	}
	if u, err := url.Parse(req.Account); err != nil || u.Path != Prefix+c.name+"/account/"+c.account.id {
		return malformed("the inner message names another account")
	}
	taken, there, err := s.accountOf(c, next)
	if err != nil {
		return err
	}
	if there != nil {
		p := refusal(http.StatusConflict, "malformed", "the new key already has an account")
		p.location = c.url("account/" + there.id)
		return p
	}
	c.account.Key = json.RawMessage(next.text)
	if err := s.write(c.ctx, change{taken, c.account.id}, change{c.row, c.account}); err != nil {
		return err
	}
	return s.answerAccount(c, http.StatusOK, c.account.id, c.account)
}
