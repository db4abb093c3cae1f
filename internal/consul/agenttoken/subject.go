package agenttoken

import (
	"regexp"

	"holdfast.dev/holdfast/internal/store/access"
)

// consulSecret matches a token that Consul has issued. No part of a subject's token has this form.
var consulSecret = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// Enrolled reports whether the agent is enrolled with `holdfast server`.
func (s *Slots) Enrolled() bool { return s != nil && s.enrolled }

// checkable returns the secret to present to the servers. `holdfast server` ignores a secret without
// the prefix of subjects, so a damaged token would get the agent's permissions. An enrolled agent
// replaces such a token with one that the servers check and refuse.
func (s *Slots) checkable(secret string) string {
	if !s.Enrolled() || secret == "" || access.IsSubjectSecret(secret) || consulSecret.MatchString(secret) {
		return secret
	}
	return access.SubjectSecretPrefix
}
