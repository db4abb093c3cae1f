package consulcmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/store/access"
)

// consulACL manages Consul's access control lists (ACLs).
func consulACL(args []string, std streams) error {
	group := func(name, summary string, commands ...consulCommand) consulCommand {
		return consulCommand{name, summary, func(args []string, std streams) error { return runGroup("acl "+name, args, std, commands) }}
	}
	return runGroup("acl", args, std, []consulCommand{
		group("auth-method", "manage the auth methods that workloads log in with",
			consulCommand{"create", "create an auth method", aclMethodCreate},
			consulCommand{"delete", "delete an auth method, its binding rules and its tokens", aclMethods.remove},
			consulCommand{"list", "list the auth methods", listACL[aclMethod](aclMethods)},
			consulCommand{"read", "show an auth method", showACL[aclMethod](aclMethods)},
			consulCommand{"update", "change an auth method", aclMethodUpdate}),
		group("binding-rule", "manage the rules that give permissions to logins",
			consulCommand{"create", "create a binding rule", aclBindingCreate},
			consulCommand{"delete", "delete a binding rule", aclBindings.remove},
			consulCommand{"list", "list the binding rules", listACL[aclBinding](aclBindings)},
			consulCommand{"read", "show a binding rule", showACL[aclBinding](aclBindings)},
			consulCommand{"update", "change a binding rule", aclBindingUpdate}),
		{"bootstrap", "create the first management token", aclBootstrap},
		group("policy", "manage policies",
			consulCommand{"create", "create a policy", aclPolicyCreate},
			consulCommand{"delete", "delete a policy", aclPolicies.remove},
			consulCommand{"list", "list the policies", listACL[aclPolicy](aclPolicies)},
			consulCommand{"read", "show a policy and its rules", showACL[aclPolicy](aclPolicies)},
			consulCommand{"update", "change a policy", aclPolicyUpdate}),
		group("role", "manage roles",
			consulCommand{"create", "create a role", aclRoleCreate},
			consulCommand{"delete", "delete a role", aclRoles.remove},
			consulCommand{"list", "list the roles", listACL[aclRole](aclRoles)},
			consulCommand{"read", "show a role", showACL[aclRole](aclRoles)},
			consulCommand{"update", "change a role", aclRoleUpdate}),
		{"set-agent-token", "set one of the agent's own tokens: TYPE TOKEN", aclSetAgentToken},
		group("templated-policy", "show the built-in templated policies",
			consulCommand{"list", "list the templated policies", aclTemplateList},
			consulCommand{"preview", "show the rules that a templated policy produces", aclTemplatePreview},
			consulCommand{"read", "show a templated policy", aclTemplateRead}),
		group("token", "manage tokens",
			consulCommand{"clone", "create a token with the permissions of another token", aclTokenClone},
			consulCommand{"create", "create a token", aclTokenCreate},
			consulCommand{"delete", "delete a token", aclTokens.remove},
			consulCommand{"list", "list the tokens", listACL[aclToken](aclTokens)},
			consulCommand{"read", "show a token", aclTokenRead},
			consulCommand{"update", "change a token", aclTokenUpdate}),
	})
}

// aclKind describes a type of ACL object.
type aclKind struct {
	command string // also the path of one object below /v1/acl/
	plural  string // the path of the list
	noun    string
	idFlag  string // empty if the name is the object's key
	named   bool
}

var (
	aclPolicies = aclKind{"policy", "policies", "policy", "id", true}
	aclRoles    = aclKind{"role", "roles", "role", "id", true}
	aclTokens   = aclKind{"token", "tokens", "token", "accessor-id", false}
	aclMethods  = aclKind{"auth-method", "auth-methods", "auth method", "", true}
	aclBindings = aclKind{"binding-rule", "binding-rules", "binding rule", "id", false}
)

func (k aclKind) path(key string) string { return k.command + "/" + url.PathEscape(key) }

// aclCall is one run of an ACL command.
type aclCall struct {
	*flag.FlagSet
	client     *consulClient
	std        streams
	json, meta bool
	id, name   string            // the object that the flags select
	texts      map[string]string // see textArg
}

func newACLCall(name string, std streams) *aclCall {
	set, c := clientFlags(name)
	return &aclCall{FlagSet: set, client: c, std: std, texts: map[string]string{}}
}

// withFormat defines -format.
func (a *aclCall) withFormat() *aclCall {
	a.Func("format", "output `format`: pretty or json (default pretty)", func(text string) error {
		if a.json = text == "json"; !a.json && text != "pretty" {
			return errors.New("expected pretty or json")
		}
		return nil
	})
	return a
}

// withOutput defines -format and -meta.
func (a *aclCall) withOutput() *aclCall {
	a.BoolVar(&a.meta, "meta", false, "also show metadata, such as the hash and the indexes")
	return a.withFormat()
}

// selecting defines the flags that select an object of kind k.
func (a *aclCall) selecting(k aclKind) *aclCall {
	if k.idFlag != "" {
		a.StringVar(&a.id, k.idFlag, "", "`ID` of the "+k.noun+", or a unique prefix of the ID")
	}
	if k == aclTokens {
		a.StringVar(&a.id, "id", "", "deprecated: use -accessor-id `ID`")
	}
	if k.named {
		a.StringVar(&a.name, "name", "", "name of the "+k.noun)
	}
	return a
}

// begin parses the command line of a command that has no arguments, and checks that the required
// flags have values.
func (a *aclCall) begin(args []string, required ...string) error {
	if err := parse(a.FlagSet, args, a.std, strings.TrimPrefix(a.FlagSet.Name(), "consul ")+" [flags]", 0, 0); err != nil {
		return err
	}
	for _, name := range required {
		if a.Lookup(name).Value.String() == "" {
			return a.std.fail("Missing required '-" + name + "' flag")
		}
	}
	return nil
}

// given reports whether the command line contains the flag.
func (a *aclCall) given(name string) (found bool) {
	a.Visit(func(f *flag.Flag) { found = found || f.Name == name })
	return found
}

// override sets *field to the value of a flag if the command line contains the flag.
func (a *aclCall) override(field *string, name string) {
	if a.given(name) {
		*field = a.Lookup(name).Value.String()
	}
}

// fail prints what failed and the cause, in the words of Consul's command line.
func (a *aclCall) fail(what string, err error) error {
	if status, ok := errors.AsType[*consulclient.StatusError](err); ok {
		text := fmt.Sprintf("%s: Unexpected response code: %d (%s)", what, status.Code, printableLines(strings.TrimSpace(status.Text)))
		if hint := cmdutil.HintOf(err); hint != "" {
			text += "\nhint: " + hint
		}
		return a.std.fail(text)
	}
	return a.std.failWith(what, err)
}

// send calls an endpoint below /v1/acl/.
func (a *aclCall) send(method, path string, query url.Values, body any) ([]byte, error) {
	return a.client.call(method, "/v1/acl/"+path, query, body)
}

// aclHeader has the fields that identify a version of any ACL object.
type aclHeader struct {
	ID, AccessorID, Name string
	ModifyIndex          uint64
}

func (h aclHeader) key() string { return cmp.Or(h.AccessorID, h.ID, h.Name) }

// uuidLength is the length of a complete ID.
const uuidLength = 36

// find returns the key of the object with the given ID or ID prefix. If id is empty, it returns the
// key of the object with the given name.
func (a *aclCall) find(k aclKind, id, name string) (string, error) {
	switch {
	case k.idFlag == "":
		return name, nil
	case len(id) == uuidLength:
		return id, nil
	case k == aclTokens && id == access.AnonymousSecret:
		return access.AnonymousID, nil
	case k == aclPolicies && id == "global-management":
		return access.ManagementPolicyID, nil
	case k == aclPolicies && id == "builtin/global-read-only":
		return access.ReadOnlyPolicyID, nil
	}
	what := "Error determining " + k.noun + " ID"
	all, err := callJSON[[]aclHeader](a.client, http.MethodGet, "/v1/acl/"+k.plural, nil, nil)
	if err != nil {
		return "", a.fail(what, err)
	}
	var found []string
	for _, o := range all {
		if key := o.key(); id != "" && strings.HasPrefix(key, id) || id == "" && strings.EqualFold(o.Name, name) {
			found = append(found, key)
		}
	}
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return "", a.std.fail(what + ": Partial " + k.noun + " ID is not unique")
	case id != "":
		return "", a.std.fail(what + ": No such " + k.noun + " ID with prefix: " + cmdutil.Printable(id))
	}
	return "", a.std.fail(what + ": No such " + k.noun + " with name " + cmdutil.Printable(name))
}

// selected returns the key of the object that the flags select.
func (a *aclCall) selected(k aclKind) (string, error) {
	switch {
	case a.id != "" || a.name != "":
		return a.find(k, a.id, a.name)
	case k.idFlag == "":
		return "", a.std.fail("Must specify the -name parameter")
	case k.named:
		return "", a.std.fail("Must specify either the -id or -name parameters")
	}
	return "", a.std.fail("Must specify the -" + k.idFlag + " parameter")
}

// fetch returns the JSON of the object that the flags select.
func (a *aclCall) fetch(k aclKind, query url.Values) ([]byte, error) {
	key, err := a.selected(k)
	if err != nil {
		return nil, err
	}
	data, err := a.send(http.MethodGet, k.path(key), query, nil)
	if consulclient.StatusOf(err) == http.StatusNotFound && k != aclPolicies && k != aclTokens {
		by := "ID"
		if k.idFlag == "" {
			by = "name"
		}
		return nil, a.std.fail(fmt.Sprintf("%s not found with %s %q", capitalized(k.noun), by, key))
	}
	if err != nil {
		return nil, a.fail(fmt.Sprintf("Error reading %s %q", k.noun, key), err)
	}
	return data, nil
}

// aclObject is an ACL object that can be printed alone or as an entry of a list.
type aclObject interface {
	describe(p *page)
	summarize(p *page)
}

// render returns the output for a response: indented JSON, or the text that describe writes.
func render[T any](a *aclCall, data []byte, describe func(T, *page)) (string, error) {
	v, err := consulclient.Decode[T](data)
	if err != nil {
		return "", err
	}
	if a.json {
		var text bytes.Buffer
		err := json.Indent(&text, bytes.TrimSpace(data), "", "    ")
		return text.String() + "\n", err
	}
	p := &page{meta: a.meta}
	describe(v, p)
	return p.String(), nil
}

// printACL prints the result of render.
func printACL[T any](a *aclCall, data []byte, describe func(T, *page)) error {
	text, err := render(a, data, describe)
	if err != nil {
		return err
	}
	if strings.Contains(text, "SecretID") { // Both formats of a token have this label.
		if err := cmdutil.MakePrivate(a.std.out); err != nil {
			return err
		}
	}
	fmt.Fprint(a.std.out, text)
	return nil
}

// printNewToken prints a token that has just been created.
func (a *aclCall) printNewToken(data []byte) error {
	text, err := render(a, data, aclToken.describe)
	if err != nil {
		return err
	}
	if err := cmdutil.WriteSecret(context.Background(), a.std.out, text); err != nil {
		return fmt.Errorf("the token was created, but could not be written: %w", err)
	}
	return nil
}

// createACL creates an object, and prints the result.
func createACL[T aclObject](a *aclCall, k aclKind, o T) error {
	data, err := a.send(http.MethodPut, k.command, nil, o)
	switch {
	case err != nil:
		return a.fail("Failed to create new "+k.noun, err)
	case k == aclTokens:
		return a.printNewToken(data)
	}
	return printACL(a, data, T.describe)
}

// maxUpdateAttempts is also the number of concurrent updates of one object that all succeed.
const maxUpdateAttempts = 100

// updateACL edits the object that the flags select, and prints the result. If another admin changes
// the object in the meantime, updateACL edits the new version, so that neither change is lost.
func updateACL[T aclObject](a *aclCall, k aclKind, edit func(*T) error) error {
	for attempt := 1; ; attempt++ {
		data, err := a.fetch(k, nil)
		if err != nil {
			return err
		}
		o, err := consulclient.Decode[T](data)
		if err != nil {
			return err
		}
		read, err := consulclient.Decode[aclHeader](data)
		if err != nil {
			return err
		}
		if err := edit(&o); err != nil {
			return err
		}
		data, err = a.send(http.MethodPut, k.path(read.key()), url.Values{"cas": {fmt.Sprint(read.ModifyIndex)}}, o)
		if err == nil {
			return printACL(a, data, T.describe)
		}
		if consulclient.StatusOf(err) != http.StatusConflict || attempt == maxUpdateAttempts {
			return a.fail(fmt.Sprintf("Error updating %s %q", k.noun, read.key()), err)
		}
	}
}

// showACL returns the command that prints one object of kind k.
func showACL[T aclObject](k aclKind) func([]string, streams) error {
	return func(args []string, std streams) error {
		a := newACLCall("acl "+k.command+" read", std).withOutput().selecting(k)
		if err := a.begin(args); err != nil {
			return err
		}
		data, err := a.fetch(k, nil)
		if err != nil {
			return err
		}
		return printACL(a, data, T.describe)
	}
}

// listACL returns the command that lists the objects of kind k.
func listACL[T aclObject](k aclKind) func([]string, streams) error {
	return func(args []string, std streams) error {
		a, query := newACLCall("acl "+k.command+" list", std).withOutput(), url.Values{}
		if k == aclBindings {
			a.Func("method", "list only the rules of the auth method with this `name`", func(name string) error {
				query.Set("authmethod", name)
				return nil
			})
		}
		if err := a.begin(args); err != nil {
			return err
		}
		data, err := a.send(http.MethodGet, k.plural, query, nil)
		if err != nil {
			return a.fail("Failed to retrieve the "+k.noun+" list", err)
		}
		return printACL(a, data, func(all []T, p *page) {
			for _, o := range all {
				o.summarize(p)
			}
			if k != aclTokens || len(all) == 0 { // a token already ends with an empty line
				p.line("")
			}
		})
	}
}

// remove is the command that deletes an object of kind k.
func (k aclKind) remove(args []string, std streams) error {
	a := newACLCall("acl "+k.command+" delete", std).selecting(k)
	if err := a.begin(args); err != nil {
		return err
	}
	key, err := a.selected(k)
	if err != nil {
		return err
	}
	answer, err := a.client.api().Do(context.Background(), http.MethodDelete, "/v1/acl/"+k.path(key), nil, nil)
	if err != nil {
		return a.fail(fmt.Sprintf("Error deleting %s %q", k.noun, key), err)
	}
	fmt.Fprintf(std.out, "%s %q deleted successfully\n", capitalized(k.noun), key)
	if text, err := url.PathUnescape(answer.Header.Get(consultypes.WarningHeader)); err == nil && text != "" {
		fmt.Fprintln(std.err, "WARNING:", text)
	}
	return nil
}

func capitalized(noun string) string { return strings.ToUpper(noun[:1]) + noun[1:] }

// listFlag defines a flag that may be repeated.
func listFlag(set *flag.FlagSet, list *[]string, name, usage string) {
	set.Func(name, usage+"; may be repeated", func(text string) error {
		if text == "" {
			return errors.New("the value is empty")
		}
		*list = append(*list, text)
		return nil
	})
}

// textArg is like readDataArg, but converts the content of a file or of standard input to UTF-8.
// It reads each source only once, because a pipe would be empty when an update is repeated.
func (a *aclCall) textArg(arg string) (string, error) {
	if text, ok := a.texts[arg]; ok {
		return text, nil
	}
	data, err := []byte(arg), error(nil)
	if name, ok := strings.CutPrefix(arg, "@"); ok {
		data, err = userfile.ReadConfig(name)
	} else if arg == "-" {
		data, err = userfile.ReadTextFrom(a.std.in, cmdutil.StandardInput, userfile.MaxConfig)
	}
	if err == nil {
		a.texts[arg] = string(data)
	}
	return string(data), err
}
