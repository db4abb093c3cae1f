package acme

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
)

const (
	orderTTL = 24 * time.Hour
	maxNames = 100
	// maxStoredOrders is the maximum number of stored orders across all CAs.
	maxStoredOrders = 50_000
)

// Challenge types.
const (
	challengeHTTP = "http-01"
	challengeDNS  = "dns-01"
	challengeTLS  = "tls-alpn-01"
)

// order is the stored form of an order. It includes the authorizations, so that a single write
// updates everything atomically.
type order struct {
	Authority string           `json:"authority"`
	Account   string           `json:"account"`
	Expires   time.Time        `json:"expires"`
	Names     []*authorization `json:"names"`
	Replaces  string           `json:"replaces,omitempty"` // row key of the certificate being replaced
	Profile   string           `json:"profile,omitempty"`  // empty means "server"
	NotAfter  time.Time        `json:"notAfter,omitzero"`  // requested expiry; if zero, the policy decides
	Replaced  string           `json:"replaced,omitempty"` // the replaces identifier as the client sent it
	Chain     string           `json:"chain,omitempty"`    // PEM certificate chain, once issued

	id  string
	row row
}

// authorization is the authorization for one identifier of an order.
type authorization struct {
	Kind     string    `json:"type"`  // dns or ip
	Value    string    `json:"value"` // without the "*." prefix
	Wildcard bool      `json:"wildcard,omitempty"`
	Status   string    `json:"status"`
	Token    string    `json:"token"`
	Proof    string    `json:"proof,omitempty"` // type of the challenge that was attempted
	At       time.Time `json:"at,omitzero"`     // time of successful validation
	Error    *problem  `json:"error,omitempty"`
}

type identifier struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

// name returns the name as it appears in the certificate.
func (p *authorization) name() string {
	if p.Wildcard {
		return "*." + p.Value
	}
	return p.Value
}

// challengeTypes returns the challenge types that can validate the identifier.
func (p *authorization) challengeTypes() []string {
	switch {
	case p.Wildcard:
		return []string{challengeDNS}
	case p.Kind == "ip":
		return []string{challengeHTTP, challengeTLS}
	}
	return []string{challengeHTTP, challengeDNS, challengeTLS}
}

func (o *order) names() (out []string) {
	for _, p := range o.Names {
		out = append(out, p.name())
	}
	return out
}

func (o *order) status() string {
	has := func(status string) bool {
		return slices.ContainsFunc(o.Names, func(p *authorization) bool { return p.Status == status })
	}
	switch {
	case o.Chain != "":
		return statusValid
	case has(statusInvalid) || has(statusDeactivated):
		return statusInvalid
	case has(statusPending):
		return statusPending
	}
	return statusReady
}

// parseIdentifier validates an identifier and returns a pending authorization for its canonical
// form.
func parseIdentifier(i identifier) (*authorization, error) {
	p := &authorization{Kind: i.Type, Status: statusPending}
	switch i.Type {
	case "dns":
		p.Value, p.Wildcard = strings.CutPrefix(strings.ToLower(i.Value), "*.")
		if _, err := netip.ParseAddr(p.Value); err == nil || strings.Contains(p.Value, "*") || strings.HasSuffix(p.Value, ".") {
			return nil, malformed("an identifier of type dns must be a host name")
		}
	case "ip":
		at, err := netip.ParseAddr(i.Value)
		if err != nil || at.Zone() != "" || at.Is4In6() {
			return nil, malformed("an identifier of type ip must be an IP address")
		}
		p.Value = at.String()
	default:
		return nil, refusal(http.StatusBadRequest, "unsupportedIdentifier", "only identifiers of type dns or ip are supported")
	}
	return p, nil
}

func (s *Server) newOrder(c *call, _ string) error {
	var req struct {
		Identifiers []identifier `json:"identifiers"`
		NotBefore   string       `json:"notBefore"`
		NotAfter    string       `json:"notAfter"`
		Profile     string       `json:"profile"`
		Replaces    string       `json:"replaces"`
	}
	if err := c.decode(&req); err != nil {
		return err
	}
	offered := c.settings.Offered()
	switch {
	case len(req.Identifiers) == 0 || len(req.Identifiers) > maxNames:
		return malformed("an order must have 1 to 100 identifiers")
	case req.Profile != "" && !slices.Contains(offered, req.Profile):
		return refusal(http.StatusBadRequest, "invalidProfile", "the available profiles are "+strings.Join(offered, ", ")+"; an admin can offer more (holdfast ca acme NAME --profile)")
	}
	o := &order{Authority: c.name, Account: c.account.id, Expires: s.o.Now().Add(orderTTL).UTC().Truncate(time.Second), Profile: cmp.Or(req.Profile, offered[0])}
	var err error
	if o.NotAfter, err = requestedNotAfter(req.NotBefore, req.NotAfter, s.o.Now()); err != nil {
		return err
	}
	for _, i := range req.Identifiers {
		p, err := parseIdentifier(i)
		if err != nil {
			return err
		}
		if slices.Contains(o.names(), p.name()) {
			continue
		}
		if p.Token, err = s.newID(); err != nil {
			return err
		}
		o.Names = append(o.Names, p)
	}
	if err := s.mayOrder(c, o); err != nil {
		return err
	}
	if o.Replaces, err = s.replaceable(c, req.Replaces); err != nil {
		return err
	}
	if o.Replaces != "" {
		o.Replaced = req.Replaces
	}
	day := o.Expires.Format(time.DateOnly)
	if c.account.Day != day {
		c.account.Day, c.account.Orders = day, 0
	}
	live, err := s.count(c.ctx, caspace.ACMEOrderRows)
	if err != nil {
		return err
	}
	if c.account.Orders++; c.account.Orders > maxOrders || live >= maxStoredOrders {
		return refusal(http.StatusTooManyRequests, "rateLimited", "too many orders per day; check whether a client is ordering in a loop")
	}
	random, err := s.newID()
	if err != nil {
		return err
	}
	o.id = timeKey(o.Expires) + "-" + random
	o.row = row{key: caspace.ACMEOrderRows + o.id}
	// Concurrent orders from one account conflict on the account's row. On a conflict, the request
	// rereads the count and retries.
	for range 20 {
		if err = s.write(c.ctx, change{o.row, o}, change{c.row, c.account}); !errors.Is(err, errConcurrentUpdate) {
			break
		}
		now := new(account)
		if c.row, err = s.read(c.ctx, c.row.key, now); err != nil {
			return err
		}
		if now.Status != statusValid {
			return refusal(http.StatusUnauthorized, "unauthorized", "the account is "+now.Status)
		}
		if now.Day != day {
			now.Day, now.Orders = day, 0
		}
		now.Orders, now.id = now.Orders+1, c.account.id
		c.account, err = now, errConcurrentUpdate
	}
	if err != nil {
		return err
	}
	return s.answerOrder(c, http.StatusCreated, o)
}

// clockSkew is the tolerated error of a client's clock when it requests a notBefore.
const clockSkew = 5 * time.Minute

// requestedNotAfter validates the requested validity period and returns its notAfter, or the zero
// time if none was requested. The step CLI sends the zero time for an unset date.
func requestedNotAfter(notBefore, notAfter string, now time.Time) (time.Time, error) {
	var dates [2]time.Time
	for i, text := range []string{notBefore, notAfter} {
		if err := dates[i].UnmarshalText([]byte(text)); err != nil && text != "" {
			return time.Time{}, malformed("notBefore and notAfter must be RFC 3339 timestamps")
		}
	}
	switch begin, end := dates[0], dates[1]; {
	case !begin.IsZero() && (begin.After(now.Add(clockSkew)) || begin.Before(now.Add(-time.Hour-clockSkew))):
		return time.Time{}, malformed("a certificate is valid from one hour before it is issued; omit notBefore")
	case !end.IsZero() && !end.After(now):
		return time.Time{}, malformed("notAfter is in the past")
	}
	return dates[1].UTC().Truncate(time.Second), nil
}

// lifetime returns the lifetime to request if the order is finalized at now. Zero means that the
// policy decides.
func (o *order) lifetime(now time.Time) time.Duration {
	if o.NotAfter.IsZero() {
		return 0
	}
	return max(o.NotAfter.Sub(now), time.Second)
}

// mayOrder returns an error unless the account may obtain a certificate for the order's names. All
// authorization rules for orders are enforced here. It also adjusts NotAfter to the expiry that the
// certificate will actually have.
func (s *Server) mayOrder(c *call, o *order) error {
	n, err := s.o.Authority.Directory.Lookup(c.ctx, c.name)
	if err != nil {
		return err
	}
	if n.Ended != nil {
		return pkitypes.ErrDisabled
	}
	if err = certs.WithName(n.Policy.AllowHosts(o.names()), n.Name); err == nil {
		err = certs.AllowNames(n.Chain, o.names())
	}
	if err != nil {
		return problemOf(err, "rejectedIdentifier")
	}
	if o.NotAfter.IsZero() || n.Certificate() == nil {
		return nil
	}
	now := s.o.Now().UTC().Truncate(time.Second)
	o.NotAfter, err = n.Policy.Expiry(now, n.Certificate(), o.Profile, o.lifetime(now))
	return certs.WithName(err, n.Name)
}

func (s *Server) answerOrder(c *call, status int, o *order) error {
	out := struct {
		Status         string       `json:"status"`
		Expires        time.Time    `json:"expires"`
		Identifiers    []identifier `json:"identifiers"`
		Authorizations []string     `json:"authorizations"`
		Finalize       string       `json:"finalize"`
		Certificate    string       `json:"certificate,omitempty"`
		Error          *problem     `json:"error,omitempty"`
		Profile        string       `json:"profile,omitempty"`
		NotAfter       time.Time    `json:"notAfter,omitzero"`
		Replaces       string       `json:"replaces,omitempty"`
	}{Profile: o.Profile, NotAfter: o.NotAfter, Replaces: o.Replaced, Status: o.status(), Expires: o.Expires, Finalize: c.url("order/" + o.id + "/finalize")}
	for i, p := range o.Names {
		out.Identifiers = append(out.Identifiers, identifier{p.Kind, p.name()})
		out.Authorizations = append(out.Authorizations, c.url("authz/"+o.id+"/"+strconv.Itoa(i)))
		if out.Error == nil {
			out.Error = p.Error
		}
	}
	if o.Chain != "" {
		out.Certificate = c.url("certificate/" + o.id)
	}
	c.w.Header().Set("Location", c.url("order/"+o.id))
	return c.answer(status, out)
}

// findOrder reads an order and checks that it belongs to the request's account.
func (s *Server) findOrder(c *call, id string) (*order, error) {
	missing := refusal(http.StatusNotFound, "malformed", "the order does not exist or has expired")
	when, random, ok := strings.Cut(id, "-")
	if _, err := strconv.ParseUint(when, 16, 64); err != nil || !ok || len(when) != 10 || !validID(random) {
		return nil, missing
	}
	o := new(order)
	r, err := s.read(c.ctx, caspace.ACMEOrderRows+id, o)
	if err != nil {
		return nil, err
	}
	if r.revision == 0 || o.Authority != c.name || !s.o.Now().Before(o.Expires) {
		return nil, missing
	}
	o.id, o.row = id, r
	return o, c.checkOwner(o.Account)
}

func (s *Server) serveOrder(c *call, path string) error {
	id, rest, _ := strings.Cut(path, "/")
	o, err := s.findOrder(c, id)
	switch {
	case err != nil:
		return err
	case rest == "finalize":
		return s.finalize(c, o)
	case rest != "" || !c.isPostAsGet():
		return malformed("an order can only be read or finalized")
	}
	return s.answerOrder(c, http.StatusOK, o)
}

// findAuthorization looks up an authorization by its path, ORDER/NUMBER.
func (s *Server) findAuthorization(c *call, path string) (*order, int, error) {
	id, number, _ := strings.Cut(path, "/")
	o, err := s.findOrder(c, id)
	if err != nil {
		return nil, 0, err
	}
	i, err := strconv.Atoi(number)
	if err != nil || i < 0 || i >= len(o.Names) || strconv.Itoa(i) != number {
		return nil, 0, refusal(http.StatusNotFound, "malformed", "the order has no such authorization")
	}
	return o, i, nil
}

type challenge struct {
	Type      string     `json:"type"`
	URL       string     `json:"url"`
	Status    string     `json:"status"`
	Token     string     `json:"token"`
	Validated *time.Time `json:"validated,omitempty"`
	Error     *problem   `json:"error,omitempty"`
}

func (c *call) challenge(o *order, i int, kind string) challenge {
	p := o.Names[i]
	out := challenge{Type: kind, URL: c.url("challenge/" + o.id + "/" + strconv.Itoa(i) + "/" + kind), Status: statusPending, Token: p.Token}
	if p.Proof == kind {
		if out.Status, out.Error = p.Status, p.Error; p.Status == statusValid {
			out.Validated = &p.At
		}
	}
	return out
}

func (s *Server) serveAuthorization(c *call, path string) error {
	o, i, err := s.findAuthorization(c, path)
	if err != nil {
		return err
	}
	p := o.Names[i]
	if !c.isPostAsGet() {
		var req struct {
			Status string `json:"status"`
		}
		if err := c.decode(&req); err != nil {
			return err
		}
		if req.Status != statusDeactivated {
			return malformed("the status of an authorization can only be changed to deactivated")
		}
		p.Status = req.Status
		if err := s.write(c.ctx, change{o.row, o}); err != nil {
			return err
		}
	}
	out := struct {
		Identifier identifier  `json:"identifier"`
		Status     string      `json:"status"`
		Expires    time.Time   `json:"expires"`
		Challenges []challenge `json:"challenges"`
		Wildcard   bool        `json:"wildcard,omitempty"`
	}{Identifier: identifier{p.Kind, p.Value}, Status: p.Status, Expires: o.Expires, Wildcard: p.Wildcard}
	for _, kind := range p.challengeTypes() {
		if p.Proof == "" || p.Proof == kind {
			out.Challenges = append(out.Challenges, c.challenge(o, i, kind))
		}
	}
	return c.answer(http.StatusOK, out)
}

// serveChallenge validates the challenge synchronously, so that no member has to track pending
// validations and the client gets the result in the response.
func (s *Server) serveChallenge(c *call, path string) error {
	at := strings.LastIndexByte(path, '/')
	if at < 0 {
		return malformed("the path does not identify a challenge")
	}
	o, i, err := s.findAuthorization(c, path[:at])
	if err != nil {
		return err
	}
	kind, p := path[at+1:], o.Names[i]
	if !slices.Contains(p.challengeTypes(), kind) {
		return refusal(http.StatusNotFound, "malformed", "this challenge type is not available for the identifier")
	}
	if !c.isPostAsGet() && p.Status == statusPending {
		if !json.Valid(c.message.payload) {
			return malformed("the payload is not valid JSON")
		}
		failed, err := s.validate(c, p, kind)
		if err != nil {
			return err
		}
		p.Proof, p.Status, p.At = kind, statusValid, s.o.Now().UTC().Truncate(time.Second)
		if failed != nil {
			p.Status, p.Error, p.At = statusInvalid, failed, time.Time{}
			s.o.Log.Info("ACME challenge validation failed", "authority", c.name, "account", c.account.id, "proof", kind, "reason", failed.Detail)
			s.audit(c, kind+" failed")
		}
		if err := s.saveAuthorization(c, o, i); err != nil {
			return err
		}
	}
	c.w.Header().Add("Link", "<"+c.url("authz/"+o.id+"/"+strconv.Itoa(i))+`>;rel="up"`)
	return c.answer(http.StatusOK, c.challenge(o, i, kind))
}

// saveAuthorization stores the result of one authorization. It retries on conflicts, because
// clients validate an order's names concurrently and each result updates the same row.
func (s *Server) saveAuthorization(c *call, o *order, i int) error {
	result := o.Names[i]
	for range 2 * maxNames {
		err := s.write(c.ctx, change{o.row, o})
		if !errors.Is(err, errConcurrentUpdate) {
			return err
		}
		now, err := s.findOrder(c, o.id)
		if err != nil {
			return err
		}
		if now.Names[i].Status != statusPending { // validated twice; the first result wins
			*o = *now
			return nil
		}
		now.Names[i] = result
		*o = *now
	}
	return errConcurrentUpdate
}
