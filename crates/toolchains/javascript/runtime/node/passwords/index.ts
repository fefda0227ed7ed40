/** The native parts of the packages that hash passwords. build/passwords.ts connects the packages to them. */
import { argon2, nodeRsArgon2 } from "./argon2.ts";
import { bcrypt, bcryptjs, nodeRsBcrypt1, nodeRsBcrypt2 } from "./bcrypt.ts";

export const addons = { argon2, nodeRsArgon2, bcrypt, bcryptjs, nodeRsBcrypt1, nodeRsBcrypt2 };
