package keys

import (
	"regexp"
	"slices"
	"strings"
)

var (
	// secretName matches a key in lower case.
	secretName = regexp.MustCompile(`secret|passw|passphrase|token|credential|private|(api|access|auth|signing|encryption|license|master|ssh|tls)[-_./]?key|` +
		`(^|[-_./])(pass|pwd|creds?|dsn)($|[-_./])|[-_./]key$|\.(p12|pfx|jks)$|kubeconfig`)
	// assignment matches the text after the name of a setting, if that text gives it a value.
	assignment = regexp.MustCompile(`^(s|[-_]?(access[-_]?)?key([-_]?base)?|[-_]?id|[-_]?hash)?\\?["']?(\s*[:=]\s*|>)(\S.{0,4})`)
	// urlPassword matches the text after the scheme of a URL that contains a password.
	urlPassword = regexp.MustCompile(`^[^\s/:@]*:[^\s/@]+@`)
	// awsKey and jsonWebToken match the text after the first letters of these credentials.
	awsKey       = regexp.MustCompile(`^[A-Z2-7]{16}`)
	jsonWebToken = regexp.MustCompile(`^[\w-]+\.eyJ`)
)

// looksSecret reports whether a value should be masked until the user asks for it. It prefers
// masking a harmless value to showing a secret, but it cannot recognize every secret.
func looksSecret(key, value string) bool {
	return value != "" && (secretName.MatchString(strings.ToLower(key)) || containsSecret(value))
}

// containsSecret searches for literals first, because a regular expression over a whole value would
// take a hundred times longer.
func containsSecret(value string) bool {
	literals := []string{
		"PRIVATE KEY", "AGE-SECRET-KEY-", "PASSWORD", "_SECRET", "_TOKEN", "API_KEY", "Bearer ",
		"ghp_", "github_pat_", "glpat-", "xoxb-", "xoxp-", "sk_live_", "hvs.",
		`"Secret"`, "kind: Secret", "\x12\x06Secret", "\x46Secret", // the kind in JSON, YAML, protobuf and CBOR
	}
	if slices.ContainsFunc(literals, func(s string) bool { return strings.Contains(value, s) }) ||
		follows(value, "://", urlPassword.MatchString) || follows(value, "AKIA", awsKey.MatchString) || follows(value, "eyJ", jsonWebToken.MatchString) {
		return true
	}
	lower := strings.ToLower(value)
	settings := []string{
		"password", "passwd", "passphrase", "pwd", "secret", "token", "credential", "apikey", "api_key", "api-key",
		"accesskey", "access_key", "privatekey", "private_key", "private-key", "key-data",
	}
	return slices.ContainsFunc(settings, func(name string) bool { return follows(lower, name, assigns) })
}

// follows reports whether match accepts the text after any occurrence of word.
func follows(text, word string, match func(string) bool) bool {
	for {
		var found bool
		if _, text, found = strings.Cut(text, word); !found || match(text[:min(len(text), 512)]) {
			return found
		}
	}
}

// assigns reports whether text begins with the assignment of something that could be a secret.
func assigns(text string) bool {
	m := assignment.FindStringSubmatch(text)
	return m != nil && !slices.ContainsFunc([]string{"true", "false", "null", `""`, "{}"}, func(s string) bool { return strings.HasPrefix(m[len(m)-1], s) })
}
