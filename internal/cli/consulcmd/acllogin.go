package consulcmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
)

type aclMethod struct {
	consultypes.AuthMethod
	Config map[string]json.RawMessage // decoded, so that flags can set its keys
}

func (o aclMethod) details(p *page) {
	p.field("Type", o.Type)
	p.optional("DisplayName", o.DisplayName)
	p.field("Description", o.Description)
	if o.MaxTokenTTL != 0 {
		p.field("MaxTokenTTL", time.Duration(o.MaxTokenTTL).String())
	}
	p.optional("TokenLocality", o.TokenLocality)
	p.metadata(consultypes.Version{Indexes: o.Indexes})
}

func (o aclMethod) describe(p *page) {
	p.width = methodWidth
	p.field("Name", o.Name)
	o.details(p)
	config, _ := json.MarshalIndent(o.Config, "", "  ") // it was decoded from JSON
	p.line("Config:")
	p.block(string(config))
}

func (o aclMethod) summarize(p *page) { p.entry(o.Name, func() { o.details(p) }) }

// methodFlags defines the flags that describe an auth method, and returns the function that applies
// them.
func methodFlags(a *aclCall) func(*aclMethod) error {
	a.String("description", "", "description of the auth method")
	a.String("display-name", "", "name to show in user interfaces")
	a.String("token-locality", "", "whether logins create local or global tokens (default local)")
	config := a.String("config", "", "the configuration in JSON, @FILE, or - for standard input")
	var ttl time.Duration
	a.Func("max-token-ttl", "`duration` after which the tokens of logins expire (default: never)", func(text string) (err error) {
		ttl, err = userfile.ParseDuration(text)
		return err
	})
	kubernetes := [][2]string{{"kubernetes-host", "Host"}, {"kubernetes-ca-cert", "CACert"}, {"kubernetes-service-account-jwt", "ServiceAccountJWT"}}
	for _, f := range kubernetes {
		a.String(f[0], "", f[1]+" for the type kubernetes, which only Consul supports")
	}
	return func(o *aclMethod) error {
		a.override(&o.Description, "description")
		a.override(&o.DisplayName, "display-name")
		a.override(&o.TokenLocality, "token-locality")
		if a.given("max-token-ttl") {
			o.MaxTokenTTL = consultypes.TTL(ttl)
		}
		if a.given("config") {
			text, err := a.textArg(*config)
			if err != nil {
				return a.fail("Error loading configuration file", err)
			}
			if o.Config, err = consulclient.Decode[map[string]json.RawMessage]([]byte(text)); err != nil {
				return a.fail("Error parsing JSON for auth method config", errors.Unwrap(err))
			}
		}
		if o.Config == nil {
			o.Config = map[string]json.RawMessage{}
		}
		for _, f := range kubernetes {
			if !a.given(f[0]) {
				continue
			}
			text, err := a.textArg(a.Lookup(f[0]).Value.String())
			if err == nil {
				o.Config[f[1]], err = json.Marshal(text)
			}
			if err != nil {
				return a.fail("Invalid '-"+f[0]+"' value", err)
			}
		}
		return nil
	}
}

func aclMethodCreate(args []string, std streams) error {
	a := newACLCall("acl auth-method create", std).withOutput()
	var o aclMethod
	a.StringVar(&o.Name, "name", "", "name of the auth method (required)")
	a.StringVar(&o.Type, "type", "", "type of the auth method, such as jwt (required)")
	apply := methodFlags(a)
	if err := a.begin(args, "type", "name"); err != nil {
		return err
	}
	if err := apply(&o); err != nil {
		return err
	}
	return createACL(a, aclMethods, o)
}

func aclMethodUpdate(args []string, std streams) error {
	a := newACLCall("acl auth-method update", std).withOutput().selecting(aclMethods)
	apply, noMerge := methodFlags(a), a.Bool("no-merge", false, noMergeUsage)
	if err := a.begin(args); err != nil {
		return err
	}
	return updateACL(a, aclMethods, func(o *aclMethod) error {
		if *noMerge {
			*o = aclMethod{Name: o.Name, Type: o.Type}
		}
		return apply(o)
	})
}

type aclBinding consultypes.BindingRule

func (o aclBinding) details(p *page) {
	p.field("AuthMethod", o.AuthMethod)
	p.field("Description", o.Description)
	p.field("BindType", o.BindType)
	p.field("BindName", o.BindName)
	if o.BindVars.Name != "" {
		p.field("BindVars", "Name="+o.BindVars.Name)
	}
	p.field("Selector", o.Selector)
	p.metadata(consultypes.Version{Indexes: o.Indexes})
}

func (o aclBinding) describe(p *page) {
	p.width = objectWidth
	p.field("ID", o.ID)
	o.details(p)
	p.line("")
}

func (o aclBinding) summarize(p *page) { p.entry(o.ID, func() { o.details(p) }) }

const defaultBindType = "service"

// bindingFlags defines the flags that describe a binding rule, and returns the function that
// applies them.
func bindingFlags(a *aclCall) func(*aclBinding) {
	var variables consultypes.TemplateVariables
	a.String("description", "", "description of the binding rule")
	a.String("selector", "", "expression that selects logins by their claims (default: all)")
	a.String("bind-type", defaultBindType, "service, node, role, policy or templated-policy")
	a.String("bind-name", "", "name to bind, in which ${value.NAME} is a mapped claim")
	variableFlag(a.FlagSet, "bind-vars", "=", &variables)
	return func(o *aclBinding) {
		a.override(&o.Description, "description")
		a.override(&o.Selector, "selector")
		a.override(&o.BindType, "bind-type")
		a.override(&o.BindName, "bind-name")
		if variables.Name != "" || o.BindType != "templated-policy" {
			o.BindVars = variables
		}
	}
}

func aclBindingCreate(args []string, std streams) error {
	a := newACLCall("acl binding-rule create", std).withOutput()
	o := aclBinding{BindType: defaultBindType}
	a.StringVar(&o.AuthMethod, "method", "", "name of the auth method (required)")
	apply := bindingFlags(a)
	if err := a.begin(args, "method", "bind-type", "bind-name"); err != nil {
		return err
	}
	apply(&o)
	return createACL(a, aclBindings, o)
}

func aclBindingUpdate(args []string, std streams) error {
	a := newACLCall("acl binding-rule update", std).withOutput().selecting(aclBindings)
	apply, noMerge := bindingFlags(a), a.Bool("no-merge", false, noMergeUsage)
	if err := a.begin(args); err != nil {
		return err
	}
	return updateACL(a, aclBindings, func(o *aclBinding) error {
		if *noMerge {
			*o = aclBinding{ID: o.ID, AuthMethod: o.AuthMethod, BindType: defaultBindType}
		}
		apply(o)
		return nil
	})
}

// consulLogin exchanges a bearer token for an ACL token, and writes the ACL token to a file.
func consulLogin(args []string, std streams) error {
	a := newACLCall("login", std)
	login := consultypes.Login{Meta: map[string]string{}}
	a.StringVar(&login.AuthMethod, "method", "", "name of the auth method (required)")
	bearer := a.String("bearer-token-file", "", "file that contains the JWT (required)")
	sink := a.String("token-sink-file", "", "file that receives the secret of the new token (required)")
	kind := a.String("type", "jwt", "type of the auth method: jwt or kubernetes")
	pairFlag(a.FlagSet, "meta", "metadata of the token", func(key, value string) error { login.Meta[key] = value; return nil })
	if err := a.begin(args, "method", "token-sink-file"); err != nil {
		return err
	}
	switch {
	case *kind != "" && *kind != "jwt" && *kind != "kubernetes":
		return std.fail(fmt.Sprintf("Logins of type %q are not supported", *kind))
	case *bearer == "":
		return std.fail("Missing required '-bearer-token-file' flag")
	}
	var err error
	if login.BearerToken, err = userfile.ReadSecret(*bearer); err != nil {
		return err
	}
	if login.BearerToken == "" {
		return std.fail("No bearer token found in " + *bearer)
	}
	path, _, err := userfile.Path(*sink)
	if err == nil {
		err = atomicfile.CheckDir(filepath.Dir(path))
	}
	if err != nil {
		return a.fail("Error writing token to file sink", err)
	}
	a.client.anonymous = true // CONSUL_HTTP_TOKEN_FILE often names the sink, which may not exist yet
	data, err := a.send(http.MethodPost, "login", nil, login)
	if err != nil {
		return a.fail("Error logging in", err)
	}
	token, err := consulclient.Decode[aclToken](data)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(path, []byte(token.SecretID), 0o600); err != nil {
		return a.fail("Error writing token to file sink", err)
	}
	return nil
}

// consulLogout deletes the token that a login created.
func consulLogout(args []string, std streams) error {
	a := newACLCall("logout", std)
	if err := a.begin(args); err != nil {
		return err
	}
	if _, err := a.send(http.MethodPost, "logout", nil, nil); err != nil {
		return a.fail("Error destroying token", err)
	}
	return nil
}
