package consulapi

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/aclapi"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// ACLs serves the endpoints below /v1/acl/, in this process or on a server over RPC.
type ACLs interface {
	ServeACL(ctx context.Context, who policy.Principal, r aclapi.Request) (aclapi.Response, error)
}

const aclPath, tokenPath = "/v1/acl/", "/v1/agent/token/"

var errACLsDisabled = refuse(http.StatusUnauthorized, "ACL support disabled")

// aclRoutes adds the endpoints that exist only while ACLs are enabled.
func (a *API) aclRoutes() {
	enabled := func(do handler) handler {
		return func(c *call) error {
			if !a.o.Tokens.Enabled() {
				return errACLsDisabled
			}
			return do(c)
		}
	}
	a.on(anyMethod, aclPath, enabled((*call).acl))
	a.on(http.MethodPut, tokenPath, enabled(needs(policy.Write, policy.Agent, (*call).agentToken)))
}

func (c *call) acl() error {
	query := maps.Clone(c.query)
	query.Del("token")
	r := aclapi.Request{Method: c.r.Method, Path: strings.TrimPrefix(c.r.URL.EscapedPath(), aclPath), Query: query.Encode()}
	var err error
	if r.Body, err = c.body(aclapi.MaxRequestBody); err != nil {
		return err
	}
	if r.Blocks() {
		release, err := c.beginWait()
		if err != nil {
			return err
		}
		defer release()
	}
	response, err := c.api.o.ACLs.ServeACL(c.working(), c.who, r)
	c.work.End()
	if errors.Is(err, agentapi.ErrACLsDisabled) {
		return errACLsDisabled
	}
	if err != nil {
		return err
	}
	for name, value := range response.Header {
		c.w.Header().Set(name, value)
	}
	c.w.WriteHeader(response.Status)
	_, err = c.w.Write(response.Body)
	return ignoreWriteError(err)
}

// agentToken sets the token in one of the agent's slots. The errors quote neither the path nor the
// body, because either may contain a secret.
func (c *call) agentToken() error {
	slot, ok := agenttoken.Named(c.name)
	if !ok {
		return refuse(http.StatusNotFound, "Token is unknown: the slots are default, agent, agent_recovery, config_file_service_registration, dns and replication")
	}
	data, err := c.body(maxBody)
	if err != nil {
		return err
	}
	var body struct{ Token string }
	if consultypes.DecodeStrictly(data, &body) != nil || len(body.Token) > access.MaxSecretBytes {
		return refuse(http.StatusBadRequest, `Request decode failed: expected {"Token": "SECRET"}, with a secret of at most %d bytes`, access.MaxSecretBytes)
	}
	if err := c.api.o.Tokens.Set(slot, body.Token); err != nil {
		return err
	}
	c.api.o.Log.Info("updated one of the agent's ACL tokens", "slot", string(slot), "by", c.caller.Who.Token())
	if slot == agenttoken.Replication {
		c.api.o.Log.Warn("the replication token has no effect, because there is only one datacenter")
	}
	return c.done()
}

// refuseToken rejects a token in a definition if it would have no effect. An enrolled agent would
// sync such a definition with its own permissions.
func (c *call) refuseToken(what, token string) error {
	if token != "" && c.api.o.Tokens.Enrolled() && !access.IsSubjectSecret(token) {
		return refuse(http.StatusForbidden, "Permission denied: the token in the %s definition is not the token of a subject. "+
			"Remove it, or use a token from `holdfast access add NAME --service SERVICE --consul-token`", what)
	}
	if token != "" && !c.api.o.Tokens.Used() {
		return refuse(http.StatusBadRequest, "Invalid %s: a token in the definition is not supported: ACLs are disabled", what)
	}
	return nil
}
