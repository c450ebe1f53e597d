package local

// MarkCertificateChanged makes the next Configure reload a running server, so that it reads its TLS files again. Without it,
// the Server notices a change of the files within about ten seconds. It is safe for concurrent use.
func (s *Server) MarkCertificateChanged() { s.certificates.MarkChanged() }
