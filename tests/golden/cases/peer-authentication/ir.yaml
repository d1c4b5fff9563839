shop/web:
  ports:
    '[0]':
      security:
        accepts_plaintext: true
