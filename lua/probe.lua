-- Has no effect. A handshake uses it to check that the server runs scripts.
return 1
