package consulcmd

// consulTLS creates certificates for agents.
func consulTLS(args []string, std streams) error {
	return runGroup("tls", args, std, []consulCommand{
		{"ca", "create a certificate authority (CA) for agents", func(args []string, std streams) error {
			return runGroup("tls ca", args, std, []consulCommand{{"create", "create a CA in the current directory", tlsCACreate}})
		}},
		{"cert", "create a certificate for an agent or a command line", func(args []string, std streams) error {
			return runGroup("tls cert", args, std, []consulCommand{{"create", "create a certificate in the current directory", tlsCertCreate}})
		}},
	})
}
