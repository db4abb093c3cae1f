package consulcmd

import (
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

const (
	day     = 24 * time.Hour
	maxDays = 100 * 365
)

// checkTLSFlags checks a lifetime, and the names that become part of a file name.
func checkTLSFlags(days int, names ...string) error {
	if days < 1 || days > maxDays {
		return fmt.Errorf("-days must be between 1 and %d", maxDays)
	}
	for _, name := range names {
		if !certs.ValidHost(name) || strings.HasPrefix(name, "*") {
			return fmt.Errorf("%q is not valid in a DNS name", name)
		}
	}
	return nil
}

// saveKeyPair writes base.pem and base-key.pem, or neither file if one of them exists.
func saveKeyPair(base string, cert *x509.Certificate, key *ecdsa.PrivateKey, std streams) error {
	der, err := x509.MarshalECPrivateKey(key) // Consul 1.7 cannot sign with a CA key in PKCS #8
	if err != nil {
		return err
	}
	keyPEM := pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})
	files, err := cmdutil.CreateFiles("", false, 0o600, base+".pem", base+"-key.pem")
	if err != nil {
		return err
	}
	defer files.Discard()
	if err := files.Files[0].Chmod(0o644); err != nil {
		return err
	}
	if err := files.Write(certs.EncodeCertificates(cert), keyPEM); err != nil {
		return err
	}
	fmt.Fprintf(std.out, "==> Saved %s.pem\n==> Saved %s-key.pem\n", base, base)
	return nil
}

func tlsCACreate(args []string, std streams) error {
	set := flag.NewFlagSet("consul tls ca create", flag.ContinueOnError)
	days := set.Int("days", 5*365, "lifetime of the CA in days")
	domain := set.String("domain", "consul", "domain of the cluster, which also begins the file names")
	commonName := set.String("common-name", "", "common name of the CA (default: Consul Agent CA and a random suffix)")
	constrain := set.Bool("name-constraint", false, "limit the CA to localhost and to names in -domain")
	var more []string
	listFlag(set, &more, "additional-name-constraint", "with -name-constraint, also allow this `domain`")
	if err := parse(set, args, std, "tls ca create [flags]", 0, 0); err != nil {
		return err
	}
	*domain = strings.TrimSuffix(*domain, ".")
	if err := checkTLSFlags(*days, *domain); err != nil {
		return err
	}
	var limits certs.Constraints
	if *constrain {
		for _, name := range append(more, *domain, "localhost") {
			limits.Permitted = append(limits.Permitted, "dns:"+name)
		}
	} else if len(more) > 0 {
		return std.fail("-additional-name-constraint requires -name-constraint")
	}
	base := *domain + "-agent-ca"
	for _, name := range []string{base + ".pem", base + "-key.pem"} {
		if _, err := os.Lstat(name); err == nil {
			return std.fail(name + " already exists.")
		}
	}
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	subject := certs.DN{{Name: "commonName", Value: cmp.Or(*commonName, "Consul Agent CA "+rand.Text())}}
	ca, err := certs.NewSelfSigned(certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}, key, subject, time.Duration(*days)*day, limits)
	if err != nil {
		return err
	}
	return saveKeyPair(base, ca, key, std)
}

const serverCertificateWarning = `==> WARNING: Server Certificates grants authority to become a
    server and access all state in the cluster including root keys
    and all ACL tokens. Do not distribute them to production hosts
    that are not server nodes. Store them as securely as CA keys.`

// agentCertificate describes the certificate that `tls cert create` issues.
type agentCertificate struct {
	server, client, cli bool
	dc, domain, node    string
	days                int
	dnsNames, addresses []string
}

// order returns the first label of the certificate's name, and the order for the certificate.
func (c *agentCertificate) order() (kind string, o certs.Order, err error) {
	var profile string
	switch [3]bool{c.server, c.client, c.cli} {
	case [3]bool{true, false, false}:
		kind, profile = "server", "consul-server"
	case [3]bool{false, true, false}:
		kind, profile = "client", "consul-agent"
	case [3]bool{false, false, true}:
		kind, profile = "cli", "client"
	default:
		//lint:ignore ST1005 Consul's text
		return "", o, errors.New("Please provide either -server, -client, or -cli")
	}
	if err := checkTLSFlags(c.days, c.dc, c.domain); err != nil {
		return "", o, err
	}
	name := kind + "." + c.dc + "." + c.domain
	for _, h := range c.dnsNames {
		if h != "" && !certs.ValidHost(h) {
			return "", o, fmt.Errorf("-additional-dnsname %q is not a DNS name", h)
		}
	}
	for _, a := range c.addresses {
		if a != "" && net.ParseIP(a) == nil {
			return "", o, fmt.Errorf("-additional-ipaddress %q is not an IP address", a)
		}
	}
	hosts := slices.Clone(c.dnsNames)
	if c.node != "" {
		if !c.server {
			return "", o, errors.New("-node requires -server")
		}
		hosts = append(hosts, c.node+"."+name)
	}
	hosts = slices.Concat(hosts, []string{name, "localhost"}, c.addresses)
	if !c.cli {
		hosts = append(hosts, "127.0.0.1")
	}
	for _, h := range hosts {
		if h != "" && !slices.Contains(o.Hosts, h) { // scripts pass empty variables
			o.Hosts = append(o.Hosts, h)
		}
	}
	o.Form, _ = certs.FormOf(profile)
	o.Subject, o.Life = certs.DN{}, time.Duration(c.days)*day
	if len(name) <= 64 { // the limit of a common name
		o.Subject = certs.DN{{Name: "commonName", Value: name}}
	}
	return kind, o, nil
}

// loadAgentCA loads the certificate and the key of a CA.
func loadAgentCA(certFile, keyFile string, std streams) (ca certs.Authority, _ error) {
	certPEM, err := userfile.ReadFile(certFile, userfile.MaxSecret)
	if err != nil {
		return ca, std.failWith("Error reading CA", err)
	}
	keyPEM, err := userfile.ReadFile(keyFile, userfile.MaxSecret)
	if err != nil {
		return ca, std.failWith("Error reading CA key", err)
	}
	pair, err := pemfile.KeyPair(certPEM, keyPEM)
	if err != nil {
		return ca, std.failWith("Error reading CA", err)
	}
	chain, err := pemfile.Certificates(certPEM, pemfile.Known)
	if err != nil {
		return ca, std.failWith("Error reading CA", err)
	}
	signer, ok := pair.PrivateKey.(crypto.Signer)
	if !ok || !chain[0].IsCA {
		return ca, std.fail("Error reading CA: " + certFile + " is not a CA certificate")
	}
	return certs.Authority{Certificate: chain[0], Signer: signer}, nil
}

// issueAgentCertificate creates a key and its certificate.
func issueAgentCertificate(ca certs.Authority, o certs.Order, std streams) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	src := certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}
	key, err := certs.GenerateKey(src.Rand)
	if err != nil {
		return nil, nil, err
	}
	der, err := certs.NewLeafRequest(src, key, o.Subject, o.Hosts)
	if err != nil {
		return nil, nil, err
	}
	if o.Request, err = certs.ParseRequest(der); err != nil {
		return nil, nil, err
	}
	if left := ca.Certificate.NotAfter.Sub(src.Now); left < o.Life {
		if left > 0 && o.Life-left > day {
			fmt.Fprintf(std.err, "warning: the certificate expires together with the CA, at %s\n", cmdutil.FormatTime(ca.Certificate.NotAfter))
		}
		o.Life = left
	}
	rules := certs.DefaultPolicy()
	rules.Wildcards, rules.MaxLife, rules.Subject["commonName"] = true, certs.Duration((maxDays+1)*day), certs.RuleOptional
	issued, err := rules.Certify(src, ca, o)
	if err != nil {
		return nil, nil, err
	}
	return issued.Leaf, key, nil
}

func tlsCertCreate(args []string, std streams) error {
	set := flag.NewFlagSet("consul tls cert create", flag.ContinueOnError)
	var c agentCertificate
	set.BoolVar(&c.server, "server", false, "create a certificate for a server")
	set.BoolVar(&c.client, "client", false, "create a certificate for a client agent")
	set.BoolVar(&c.cli, "cli", false, "create a certificate for a client of the HTTPS API")
	set.StringVar(&c.dc, "dc", "dc1", "datacenter of the cluster")
	set.StringVar(&c.domain, "domain", "consul", "domain of the cluster")
	set.StringVar(&c.node, "node", "", "with -server, add the name NODE.server.DC.DOMAIN")
	set.IntVar(&c.days, "days", 365, "lifetime of the certificate in days")
	repeated := func(list *[]string, name, usage string) {
		set.Func(name, usage+"; may be repeated", func(text string) error { *list = append(*list, strings.TrimSpace(text)); return nil })
	}
	repeated(&c.dnsNames, "additional-dnsname", "add this DNS `name`")
	repeated(&c.addresses, "additional-ipaddress", "add this IP `address`")
	certFile := set.String("ca", "#DOMAIN#-agent-ca.pem", "`file` of the CA's certificate")
	keyFile := set.String("key", "#DOMAIN#-agent-ca-key.pem", "`file` of the CA's key")
	if err := parse(set, args, std, "tls cert create -server|-client|-cli [flags]", 0, 0); err != nil {
		return err
	}
	c.domain = strings.TrimSuffix(c.domain, ".")
	kind, order, err := c.order()
	if err != nil {
		return std.fail(err.Error())
	}
	*certFile, *keyFile = strings.Replace(*certFile, "#DOMAIN#", c.domain, 1), strings.Replace(*keyFile, "#DOMAIN#", c.domain, 1)
	ca, err := loadAgentCA(*certFile, *keyFile, std)
	if err != nil {
		return err
	}
	if c.server {
		fmt.Fprintln(std.out, serverCertificateWarning)
	}
	fmt.Fprintf(std.out, "==> Using %s and %s\n", *certFile, *keyFile)
	cert, key, err := issueAgentCertificate(ca, order, std)
	if err != nil {
		return err
	}
	for n := 0; ; n++ {
		if err := saveKeyPair(fmt.Sprintf("%s-%s-%s-%d", c.dc, kind, c.domain, n), cert, key, std); !errors.Is(err, cmdutil.ErrFileExists) {
			return err
		}
	}
}
