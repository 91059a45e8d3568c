"""``rewrite``: writes all items of a bucket again, as the bucket's present ``type=`` stores
them."""
