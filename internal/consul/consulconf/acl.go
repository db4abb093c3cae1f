package consulconf

import (
	"cmp"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// ErrACL means that the configuration asks for ACLs. Without them the agent would serve every request.
var ErrACL = fault.New(fault.Unsupported, "ACLs are not in this build, and the agent does not run without the access control that its configuration asks for")

// localConfig is the variable from which the entry point of Consul's image writes a configuration file. The agent itself does not read it.
const localConfig = "CONSUL_LOCAL_CONFIG"

// aclSettings are the keys that decide whether a configuration asks for ACLs. A nil field was not set.
type aclSettings struct {
	enabled           *bool
	datacenter        *string
	policy, oldPolicy string
}

// request returns the key that turns ACLs on or restricts access, whatever acl.enabled = false says; empty if there is none.
func (a aclSettings) request() string {
	switch policy := cmp.Or(a.policy, a.oldPolicy); {
	case value(a.enabled):
		return "acl.enabled"
	case a.datacenter != nil: // in Consul even an empty value turns ACLs on
		return "acl_datacenter"
	case policy == "" || policy == "allow":
		return ""
	case a.policy != "":
		return "acl.default_policy"
	}
	return "acl_default_policy"
}

// off reports whether ACLs are explicitly off. That overrides all other keys except acl_datacenter:
// Consul's releases disagree about which of the two wins.
func (a aclSettings) off() bool { return a.enabled != nil && !*a.enabled && a.datacenter == nil }

// unread notes whether a source that the agent does not obey asks for ACLs. read reads that source.
func (r *reader) unread(source string, read func(*reader) error) {
	other := newReader()
	_ = read(other) // an error in one key does not hide the other keys
	if a := other.settings.acl; !a.off() && a.request() != "" {
		r.unreadACL = a.request() + " in " + source
	}
}

// hidden handles a hidden file in a configuration directory. Consul reads it; Holdfast skips it, because editors and archivers leave such files.
func (r *reader) hidden(name string, o Options) {
	r.warn("", fmt.Sprintf("%s is skipped because it is hidden: to use it, remove the dot at the beginning of its name", name))
	r.unread(name, func(other *reader) error { return other.read(name, o) })
}

// replacedACL notes an ACL key that a JSON file has twice. The later value replaces the earlier one,
// which may have asked for ACLs.
func (r *reader) replacedACL(name string, data []byte) {
	repeated, _ := userfile.CheckJSON(data) // the caller has checked the syntax
	for _, key := range repeated {
		if strings.HasPrefix(strings.ToLower(key.Path), "acl") && !strings.Contains(key.Path, "token") {
			r.unreadACL = fmt.Sprintf("%s, written a second time in line %d of %s,", key.Path, key.Line, name)
		}
	}
}

// refuseACLs returns an error if the merged configuration asks for ACLs.
func (r *reader) refuseACLs(o Options) error {
	a := r.settings.acl
	if a.off() {
		if key := a.request(); key != "" {
			r.warn(key, key+" has no effect: acl.enabled is false, so every request is allowed")
		}
		return nil
	}
	if o.Getenv != nil && o.Getenv(localConfig) != "" {
		r.unread(localConfig, func(other *reader) error { return other.file(localConfig, "json", []byte(o.Getenv(localConfig))) })
	}
	key := cmp.Or(a.request(), r.unreadACL)
	if key == "" {
		return nil
	}
	return fmt.Errorf("%s is refused: %w", key, ErrACL.WithHint("for access control use `holdfast server --listen-consul`, which requires client certificates. "+
		"To allow every request of every client that reaches the agent, set acl { enabled = false } and remove any acl_datacenter"))
}
