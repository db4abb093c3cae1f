package consulconf

import (
	"cmp"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// ErrACL means that the configuration requires ACLs. Ignoring the ACL settings would allow every
// request.
var ErrACL = fault.New(fault.Unsupported, "ACLs are not supported in this build, and the agent will not run without the access control that its configuration requires")

// localConfig is the environment variable that the entrypoint of Consul's container image writes to
// a configuration file. The agent does not apply the variable itself.
const localConfig = "CONSUL_LOCAL_CONFIG"

// aclSettings holds the keys that determine whether a configuration requires ACLs. A nil field is
// unset.
type aclSettings struct {
	enabled           *bool
	datacenter        *string
	policy, oldPolicy string
}

// enablingKey returns the key that enables ACLs or restricts access, or "" if there is none. It
// does not take acl.enabled = false into account.
func (a aclSettings) enablingKey() string {
	switch policy := cmp.Or(a.policy, a.oldPolicy); {
	case value(a.enabled):
		return "acl.enabled"
	case a.datacenter != nil: // in Consul, even an empty value enables ACLs
		return "acl_datacenter"
	case policy == "" || policy == "allow":
		return ""
	case a.policy != "":
		return "acl.default_policy"
	}
	return "acl_default_policy"
}

// off reports whether ACLs are explicitly disabled. acl.enabled = false overrides every other key
// except acl_datacenter, because Consul releases disagree about which of these two keys takes
// precedence.
func (a aclSettings) off() bool { return a.enabled != nil && !*a.enabled && a.datacenter == nil }

// checkIgnoredSource records whether an ignored configuration source requires ACLs. The read
// function parses the source.
func (r *reader) checkIgnoredSource(source string, read func(*reader) error) {
	other := newReader()
	_ = read(other) // an error in one key must not hide the other keys
	if a := other.settings.acl; !a.off() && a.enablingKey() != "" {
		r.ignoredACL = a.enablingKey() + " in " + source
	}
}

// skipHidden handles a hidden file in a configuration directory. Consul reads hidden files, but
// Holdfast skips them because they are often created by editors and archive tools.
func (r *reader) skipHidden(name string, o Options) {
	r.warn("", fmt.Sprintf("%s is skipped because it is hidden; remove the leading dot from the file name to load it", name))
	r.checkIgnoredSource(name, func(other *reader) error { return other.read(name, o) })
}

// replacedACL records an ACL key that occurs twice in a JSON file. The later value replaces the
// earlier value, which may have required ACLs.
func (r *reader) replacedACL(name string, data []byte) {
	repeated, _ := userfile.CheckJSON(data) // the caller has checked the syntax
	for _, key := range repeated {
		if strings.HasPrefix(strings.ToLower(key.Path), "acl") && !strings.Contains(key.Path, "token") {
			r.ignoredACL = fmt.Sprintf("%s, repeated on line %d of %s,", key.Path, key.Line, name)
		}
	}
}

// refuseACLs returns an error if the merged configuration requires ACLs.
func (r *reader) refuseACLs(o Options) error {
	a := r.settings.acl
	if a.off() {
		if key := a.enablingKey(); key != "" {
			r.warn(key, key+" has no effect: acl.enabled is false, so every request is allowed")
		}
		return nil
	}
	if o.Getenv != nil && o.Getenv(localConfig) != "" {
		r.checkIgnoredSource(localConfig, func(other *reader) error { return other.file(localConfig, "json", []byte(o.Getenv(localConfig))) })
	}
	key := cmp.Or(a.enablingKey(), r.ignoredACL)
	if key == "" {
		return nil
	}
	return fmt.Errorf("%s is refused: %w", key, ErrACL.WithHint("for access control, use `holdfast server --listen-consul`, which requires client certificates. "+
		"To allow all requests from any client that can reach the agent, set acl { enabled = false } and remove any acl_datacenter"))
}
