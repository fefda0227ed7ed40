exports.table = "users";
