package syscall

// Programs compare the texts of errors with those of Linux, which start in lower case.
func init() {
	for number, text := range errorstr {
		if len(text) > 1 && 'A' <= text[0] && text[0] <= 'Z' && text[1] >= 'a' {
			errorstr[number] = string(text[0]-'A'+'a') + text[1:]
		}
	}
}
