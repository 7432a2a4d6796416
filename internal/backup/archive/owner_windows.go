package archive

import "os"

const noFollow = 0

func ownerOf(string) (user, group int, known bool) { return 0, 0, false }

func giveToOwner(*os.File, string) {}

func device(string) (id uint64, known bool) { return 0, false }

func mayWrite(string) error { return nil }
