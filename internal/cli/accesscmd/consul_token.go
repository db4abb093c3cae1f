package accesscmd

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/store/access"
)

const tokenFile, tokenVariable = "consul-token", "CONSUL_HTTP_TOKEN_FILE"

// sendWithToken sends the request together with a new Consul token, unless the directory already
// has a token. A secret in a file is never registered again, because it may have been revoked.
func (a *adder) sendWithToken() error {
	exists, err := a.has(tokenFile)
	if err != nil {
		return err
	}
	if exists {
		if err := a.verifyToken(); err != nil {
			return err
		}
		return a.call()
	}
	file, err := a.reserve(tokenFile)
	if err != nil {
		return err
	}
	defer file.Discard()
	secret := access.SubjectSecretPrefix + rand.Text()
	a.request.ConsulToken = &admintypes.ConsulToken{Digest: access.SecretDigest(secret)}
	if a.ttl > 0 && a.ttl < authority.LeafLifetime { // temporary access must end for both credentials
		a.request.ConsulToken.Expires = cmdutil.Now().Add(a.ttl)
	}
	if err := a.call(); err != nil {
		return err
	}
	if err := file.Write([]byte(secret)); err != nil {
		return cmdutil.WithHint(err, "the token was still issued; to revoke it, run: holdfast credential revoke "+a.tokenID(secret))
	}
	a.result.Written = append(a.result.Written, tokenFile)
	return a.verifyToken()
}

func (a *adder) tokenID(secret string) string {
	return admintypes.KindConsulToken + "/" + access.SubjectTokenID(a.request.Name, access.SecretDigest(secret))
}

// verifyToken checks that the secret in the directory belongs to a valid token of the subject.
func (a *adder) verifyToken() error {
	secret, err := userfile.ReadSecret(a.path(tokenFile))
	if err != nil {
		return err
	}
	valid, err := cmdutil.ListCredentials(a.cmd.Context(), &a.target, pkitypes.CredentialQuery{Kind: admintypes.KindConsulToken})
	if err != nil {
		return err
	}
	a.result.ConsulToken = a.tokenID(secret)
	if !slices.ContainsFunc(valid.Credentials, func(c pkitypes.Credential) bool { return c.ID == a.result.ConsulToken }) {
		return cmdutil.WithHint(fmt.Errorf("%s does not contain a valid token of %s", a.path(tokenFile), a.request.Name),
			"the token is revoked, has expired or belongs to another subject; to get a new token, move the file aside and run the command again")
	}
	return nil
}

// switchEnvToToken makes an existing environment file use the token and the local agent instead of
// the certificate and one member. It keeps all other lines.
func (a *adder) switchEnvToToken(env environment) error {
	name := a.path(envFile)
	text, err := userfile.ReadConfig(name)
	if err != nil || strings.Contains(string(text), tokenVariable+"=") {
		return err
	}
	direct := regexp.MustCompile(`(?m)^CONSUL_(HTTP_ADDR='?https:|CACERT=|CLIENT_CERT=|CLIENT_KEY=).*\n`)
	env = slices.DeleteFunc(env, func(v [2]string) bool { return v[0] != tokenVariable })
	_, added, _ := strings.Cut(string(env.text("")), "\n") // without the heading
	if err := atomicfile.Write(name, []byte(strings.TrimRight(direct.ReplaceAllString(string(text), ""), "\n")+"\n"+added), 0o600); err != nil {
		return err
	}
	if !slices.Contains(a.result.Written, envFile) {
		a.result.Written = append(a.result.Written, envFile)
	}
	return nil
}
