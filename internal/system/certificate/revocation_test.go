package certificate

import "testing"

func FuzzParseSerial(f *testing.F) {
	for text, want := range map[string]string{
		"serial=0A1b\n": "0A1B", "0a:1b": "0A1B", "0xA1B": "0A1B", "000": "00", "": "", "-1": "", "a/b": "", "0x": "",
	} {
		if got, _ := ParseSerial(text); got != want {
			f.Errorf("%q: %q, want %q", text, got, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if serial, err := ParseSerial(text); err == nil {
			if again, err := ParseSerial(serial); err != nil || again != serial {
				t.Errorf("%q: %q is not canonical: %q, %v", text, serial, again, err)
			}
		}
	})
}
