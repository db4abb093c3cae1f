package consulcmd

// consulTLS creates and manages the certificates of agents.
func consulTLS(args []string, std streams) error {
	return runGroup("tls", args, std, []consulCommand{
		{"ca", "create a certificate authority (CA) for agents", func(args []string, std streams) error {
			return runGroup("tls ca", args, std, []consulCommand{{"create", "create a CA in the current directory", tlsCACreate}})
		}},
		{"cert", "create a certificate for an agent or a command line", func(args []string, std streams) error {
			return runGroup("tls cert", args, std, []consulCommand{{"create", "create a certificate in the current directory", tlsCertCreate}})
		}},
		{"host", "list, approve or revoke the keys of agents", consulTLSHost},
		{"migrate", "move a running cluster from plaintext to TLS", consulTLSMigrate},
	})
}
