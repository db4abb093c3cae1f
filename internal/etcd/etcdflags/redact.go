package etcdflags

import (
	"regexp"
	"slices"
	"strings"
)

const notShown = "(not shown)"

// isSecret reports whether the value of a flag, variable or key must not be logged.
func isSecret(name string) bool {
	name = strings.ToLower(strings.ReplaceAll(name, "_", "-"))
	for _, end := range []string{"discovery", "discovery-proxy", "discovery-password", "discovery-user", "discovery-token", "seal-kek"} {
		if strings.HasSuffix(name, end) {
			return true
		}
	}
	return false
}

// userInfo matches the user name and password in a URL.
var userInfo = regexp.MustCompile(`://[^/@,\s"]*@`)

// redact returns value with secrets removed, for logging.
func redact(name, value string) string {
	if isSecret(name) {
		return notShown
	}
	if name = strings.ToLower(strings.ReplaceAll(name, "_", "-")); strings.HasSuffix(name, "auth-token") && value != "simple" && !strings.HasPrefix(value, "jwt,") {
		return notShown // the variable may belong to another program and contain a token
	}
	return userInfo.ReplaceAllLiteralString(value, "://"+notShown+"@")
}

// redactArgs returns args with secrets removed, for logging.
func redactArgs(args []string) []string {
	out := slices.Clone(args)
	name := ""
	for i, a := range args {
		if !strings.HasPrefix(a, "-") {
			out[i], name = redact(name, a), ""
			continue
		}
		flag, value, hasValue := strings.Cut(a, "=")
		if name = strings.TrimLeft(flag, "-"); hasValue {
			out[i], name = flag+"="+redact(name, value), ""
		}
	}
	return out
}
