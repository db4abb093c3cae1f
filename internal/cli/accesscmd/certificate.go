package accesscmd

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
)

// addSubject adds a subject to a cluster of `holdfast server`, and issues its certificate.
func (a *adder) addSubject() error {
	if a.noPassword {
		return cmdutil.UsageError(errors.New("--no-password applies only under `holdfast etcd`; omit it"))
	}
	if a.dir == "" {
		return a.send()
	}
	own, err := a.target.ResolveNetwork() // an admin socket would not test the new certificate
	if err != nil {
		return err
	}
	exists, err := a.has(hostcert.CertFile)
	if err != nil {
		return err
	}
	if exists {
		err = a.keepCertificate(own.Endpoints)
	} else {
		err = a.newCertificate()
	}
	if err != nil {
		return err
	}
	if err := a.verify(own.Endpoints); err != nil {
		return cmdutil.WithHint(fmt.Errorf("%s was added, but its certificate does not work: %w", a.request.Name, err), "run the command again to repeat the test")
	}
	a.advise()
	return nil
}

// identify returns the identity that a member gives to the certificate in the directory.
func (a *adder) identify(endpoints []string) (self admintypes.AccessSelf, err error) {
	if a.kind() == policy.AgentRole.String() {
		return a.identifyAgent()
	}
	files := hostcert.In(a.dir)
	c := contexts.Context{Endpoints: endpoints, CAFile: files.CA, CertFile: files.Cert, KeyFile: files.Key}
	return api.ShowSelf.Call(a.cmd.Context(), adminclient.New(cmdutil.ClientOptions(c)), api.None{})
}

// identifyAgent is like identify for an agent certificate, which the client port does not accept.
// It looks for the certificate among the cluster's valid credentials instead.
func (a *adder) identifyAgent() (self admintypes.AccessSelf, err error) {
	leaf, err := a.certificate()
	if err != nil {
		return self, err
	}
	list, err := api.ListAccess.Call(a.cmd.Context(), &a.target, api.AccessQuery{Name: leaf.Subject.CommonName})
	if err != nil {
		return self, err
	}
	for _, i := range list.Identities {
		for _, c := range i.Credentials {
			if strings.HasSuffix(c.ID, "/"+leaf.SerialNumber.Text(16)) && cmdutil.Now().Before(c.Expires) {
				if self = (admintypes.AccessSelf{Name: i.Name, Kind: i.Kind}); i.Managed {
					self.Subject = &i.Permissions
				}
				return self, nil
			}
		}
	}
	return self, errors.New("the certificate is revoked, expired or from another cluster")
}

// kind returns the name of the issuer that the requested roles need.
func (a *adder) kind() string {
	for _, role := range policy.BuiltinRoles() {
		if role.Issuer() != policy.RoleClient && slices.Contains(a.request.Roles, role.String()) {
			return authority.Roles()[role.Issuer()]
		}
	}
	return authority.Roles()[policy.RoleClient]
}

// keepCertificate sends the request if the directory already has a working certificate for it.
func (a *adder) keepCertificate(endpoints []string) error {
	const hint = "choose another directory with --out, or delete this directory"
	self, err := a.identify(endpoints)
	switch {
	case err != nil && a.clusterIsDown():
		return err
	case err != nil: // not wrapped, because its hint concerns the command's own certificate
		return cmdutil.WithHint(fmt.Errorf("%s already contains a certificate that does not work: %v", a.dir, err), cmdutil.RenewalHint(a.dir)+". Otherwise, "+hint)
	case self.Name != a.request.Name || self.Kind != a.kind():
		return cmdutil.WithHint(fmt.Errorf("%s already contains the %s certificate of %s", a.dir, self.Kind, cell(self.Name)), hint)
	}
	if a.ttl != 0 {
		a.note("--ttl has no effect on the certificate, because %s already contains a certificate", a.dir)
	}
	if err := a.send(); err != nil {
		return err
	}
	env, err := a.certificateEnv()
	if err != nil {
		return err
	}
	if err := a.writeEnv(env); err != nil || !a.consulToken {
		return err
	}
	return a.switchEnvToToken(env)
}

// clusterIsDown reports whether the command's own credentials get no response either.
func (a *adder) clusterIsDown() bool {
	_, err := api.ShowSelf.Call(a.cmd.Context(), &a.target, api.None{})
	return err != nil
}

// newCertificate sends the request, and then issues a certificate and writes all files. If it is
// interrupted, it leaves no files, and the key of an issued certificate is lost.
func (a *adder) newCertificate() error {
	names := []string{hostcert.KeyFile, hostcert.CAFile, hostcert.OriginFile, envFile, hostcert.CertFile}
	files, err := a.reserve(names...)
	if err != nil {
		return err
	}
	defer files.Discard()
	if err := a.send(); err != nil {
		return err
	}
	env, err := a.certificateEnv()
	if err != nil {
		return err
	}
	key, signed, err := a.issue()
	if err != nil {
		return fmt.Errorf("%s has its permissions, but no certificate was issued; run the command again: %w", a.request.Name, err)
	}
	var origin []byte
	if signed.Renew != nil {
		if origin, err = signed.Renew.Text(); err != nil {
			return err
		}
	}
	if err := files.Write(key, []byte(signed.CA), origin, a.envText(env), []byte(signed.Certificate)); err != nil {
		return cmdutil.UnwrittenCertificate(err, a.result.Kind, signed.Serial)
	}
	if a.result.Written = append(names, a.result.Written...); origin != nil {
		return nil
	}
	a.result.Written = slices.DeleteFunc(a.result.Written, func(name string) bool { return name == hostcert.OriginFile })
	return os.Remove(a.path(hostcert.OriginFile))
}

// issue generates a key and requests a certificate for it.
func (a *adder) issue() (keyPEM []byte, signed admintypes.SignAnswer, err error) {
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		return nil, signed, err
	}
	csr, err := certs.NewLeafRequest(certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: a.request.Name}}, nil)
	if err != nil {
		return nil, signed, err
	}
	if keyPEM, err = certs.EncodeKey(key); err != nil {
		return nil, signed, err
	}
	life, err := a.lifetime()
	if err != nil {
		return nil, signed, err
	}
	body := admintypes.SignBody{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})), Life: certs.Duration(life)}
	signed, err = api.Sign.At(a.result.Kind).Call(a.cmd.Context(), &a.target, body)
	return keyPEM, signed, err
}

// lifetime returns the lifetime to request, or 0 for the issuer's default.
func (a *adder) lifetime() (time.Duration, error) {
	if a.ttl != 0 || a.result.Kind == policy.AdminRole.String() {
		return a.ttl, nil
	}
	issuer, err := api.ShowCA.At(a.result.Kind).Call(a.cmd.Context(), &a.target, api.None{})
	if err != nil {
		return 0, err
	}
	return longestLifetime(&issuer, cmdutil.Now()), nil
}

// longestLifetime returns the longest lifetime that an issuer accepts. A short lifetime would protect
// nothing, because revocation is immediate and the key renews its certificate even after expiry. The
// result is 0 if it would not exceed the default, below which a certificate cannot be renewed.
func longestLifetime(issuer *pkitypes.Info, now time.Time) time.Duration {
	const day = 24 * time.Hour
	life := time.Duration(issuer.Policy.MaxLife)
	if issuer.NotAfter != nil {
		left := issuer.NotAfter.Sub(now).Truncate(day) - day // The member's clock may be ahead.
		life = min(life, left)
	}
	if life <= time.Duration(issuer.Policy.Life) {
		return 0
	}
	return life
}

func (a *adder) certificateEnv() (environment, error) {
	dir, err := filepath.Abs(a.dir)
	files := hostcert.In(dir)
	env := environment{
		{cmdutil.EndpointsVariable, strings.Join(a.result.Endpoints, ",")},
		{cmdutil.CAVariable, files.CA}, {cmdutil.CertVariable, files.Cert}, {cmdutil.KeyVariable, files.Key},
		{"ETCDCTL_ENDPOINTS", strings.Join(a.result.Endpoints, ",")},
		{"ETCDCTL_CACERT", files.CA}, {"ETCDCTL_CERT", files.Cert}, {"ETCDCTL_KEY", files.Key},
	}
	if a.consulToken { // Consul's clients default to the local agent, which uses any member
		return append(env, [2]string{tokenVariable, filepath.Join(dir, tokenFile)}), err
	}
	if a.result.Consul != "" {
		env = append(env, [2]string{"CONSUL_HTTP_ADDR", a.result.Consul})
	}
	return append(env, environment{{"CONSUL_CACERT", files.CA}, {"CONSUL_CLIENT_CERT", files.Cert}, {"CONSUL_CLIENT_KEY", files.Key}}...), err
}

// verify connects with the files in the directory, and checks that the member gives them the
// requested permissions. own are the endpoints that the command itself uses.
func (a *adder) verify(own []string) error {
	r := &a.result
	self, err := a.identify(r.Endpoints)
	if err != nil {
		if self, err = a.identify(own); err != nil {
			return err
		}
		a.note("the members' advertised URLs do not work from this host; check HOLDFAST_ENDPOINTS and ETCDCTL_ENDPOINTS in %s", a.path(envFile))
	}
	if self.Name != r.Name || self.Kind != r.Kind || self.Subject == nil || !slices.Equal(self.Subject.Lines(), r.Lines()) {
		return errors.New("another command has changed or removed the subject")
	}
	leaf, err := a.certificate()
	if err != nil {
		return err
	}
	r.Serial, r.Expires = leaf.SerialNumber.Text(16), leaf.NotAfter
	r.Renewable, err = a.has(hostcert.OriginFile)
	return err
}

func (a *adder) certificate() (*x509.Certificate, error) {
	text, err := userfile.ReadFile(a.path(hostcert.CertFile), pemfile.MaxSize)
	if err != nil {
		return nil, err
	}
	chain, err := pemfile.Certificates(text, pemfile.Known)
	if err != nil {
		return nil, err
	}
	return chain[0], nil
}

// advise determines the next steps for the holder of the certificate.
func (a *adder) advise() {
	r, files, quote := &a.result, hostcert.In(a.dir), shell.Quote
	connection := fmt.Sprintf("--endpoints %s --cacert %s --client-cert %s --client-key %s",
		quote(strings.Join(r.Endpoints, ",")), quote(files.CA), quote(files.Cert), quote(files.Key))
	loadsEnv := len(r.Rules) > 0 || r.Kind == policy.AdminRole.String()
	switch {
	case slices.Contains(r.Roles, policy.AgentRole.String()):
		a.next = append(a.next, "configure the Consul agent of the node "+r.Name+" with cert.pem and key.pem, as docs/cluster/consul-agents.md describes")
	case slices.Contains(r.Roles, policy.KMSRole.String()):
		a.next = append(a.next, "start the plugin: holdfast kms --listen unix:///PATH "+connection)
	case slices.Contains(r.Roles, policy.StandbyRole.String()):
		a.next = append(a.next, "start the standby: holdfast standby run "+connection)
	case slices.Contains(r.Roles, policy.KubeAPIServerRole.String()):
		a.next = append(a.next, fmt.Sprintf("start kube-apiserver with: --etcd-servers %s --etcd-cafile %s --etcd-certfile %s --etcd-keyfile %s",
			quote(strings.Join(r.Endpoints, ",")), quote(files.CA), quote(files.Cert), quote(files.Key)))
	case slices.Contains(r.Roles, policy.MaintainerRole.String()): // etcd's tools read the file env
		loadsEnv = true
	case len(r.Roles) > 0:
		a.next = append(a.next, "run commands in this role: holdfast status "+connection)
	}
	if loadsEnv {
		a.next = append(a.next, a.loadEnvStep())
	}
	if r.Renewable {
		a.next = append(a.next, "renew the certificate automatically: holdfast cert agent "+quote(a.dir),
			"if the program reads its certificate only at startup, add: --reload 'systemctl restart PROGRAM'")
	} else {
		a.note("this certificate cannot be renewed; renewal requires a lifetime of at least 30d and a member with a public port")
	}
	if r.Consul == "" && !a.consulToken && slices.ContainsFunc(r.Rules, func(r admintypes.Rule) bool { return r.Space != policy.EtcdKey.String() }) {
		a.note("this member does not serve Consul's API; start a member with --listen-consul, and set CONSUL_HTTP_ADDR to that URL")
	}
}
